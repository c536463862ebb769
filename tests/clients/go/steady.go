// The steady program of go-redis. tests/python/support/steady.py says what it does.
package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	keys  = 10
	pause = 200 * time.Millisecond
)

var background = context.Background()

func main() {
	mode, addresses, password := os.Args[1], strings.Split(os.Args[2], ","), os.Args[3]
	client := connect(mode, addresses, password)
	if mode == "subscriber" {
		for range client.Subscribe(background, "news").Channel() {
			fmt.Println("ok")
		}
		return
	}
	round := write
	if mode == "replica" {
		round = read
	}
	for ; ; time.Sleep(pause) {
		if err := round(client); err != nil {
			fmt.Println("error", err)
		} else {
			fmt.Println("ok")
		}
	}
}

func connect(mode string, addresses []string, password string) redis.UniversalClient {
	switch mode {
	case "plain":
		return redis.NewClient(&redis.Options{Addr: addresses[0], Password: password})
	case "cluster":
		return redis.NewClusterClient(&redis.ClusterOptions{Addrs: addresses, Password: password})
	default:
		return redis.NewFailoverClient(&redis.FailoverOptions{
			MasterName:    "mymaster",
			SentinelAddrs: addresses,
			Password:      password,
			ReplicaOnly:   mode == "replica",
		})
	}
}

func write(client redis.UniversalClient) error {
	for number := 0; number < keys; number++ {
		if err := client.Set(background, fmt.Sprint("key:", number), "value", 0).Err(); err != nil {
			return err
		}
	}
	return client.Publish(background, "news", "written").Err()
}

func read(client redis.UniversalClient) error {
	value, err := client.Get(background, "key:0").Result()
	if err == nil && value != "value" {
		return fmt.Errorf("the value is %q", value)
	}
	return err
}
