# This file runs a three-node cluster on one host, for trying it out. In production, run one node on each host.
#   export RINGLANE_CLUSTER_PASSWORD=$(openssl rand -hex 24)
#   RINGLANE_REQUIREPASS=secret docker compose -f packaging/compose.cluster.yaml up
# Add RINGLANE_LAYOUT=single for one primary with two replicas.
name: ringlane-cluster

x-node: &node
  image: ringlane
  build:
    context: ..
    dockerfile: packaging/Dockerfile
    args: [SOURCE_COMMIT]
  mem_limit: 1gb
  read_only: true
  cap_drop: [ALL]
  security_opt: [no-new-privileges:true]
  restart: unless-stopped
  healthcheck:
    test: [CMD, /usr/bin/ringlane, ping, --ready]
    interval: 5s
    timeout: 5s
    retries: 3
    # A node is not ready while it loads its journal.
    start_period: 5m
  # A stopping node first hands its shards over, for up to shutdown-timeout, and then syncs its journal.
  stop_grace_period: 2m

x-environment: &environment
  RINGLANE_JOIN: cache1,cache2,cache3
  # Choose `single` if your programs expect one Redis server, with transactions and scripts over any keys.
  # Choose `spread` if the data or the load must grow beyond one node.
  RINGLANE_LAYOUT: ${RINGLANE_LAYOUT:-spread}
  # Without this setting, each node starts a lane for every CPU of the host.
  RINGLANE_LANES: "2"
  # The journal keeps the data when all nodes stop.
  RINGLANE_APPENDONLY: "yes"
  RINGLANE_REQUIREPASS: ${RINGLANE_REQUIREPASS:?set it to the password that clients send}
  # The nodes authenticate each other with this password. Without it they use the clients' password.
  RINGLANE_CLUSTER_PASSWORD: ${RINGLANE_CLUSTER_PASSWORD:-}

services:
  cache1:
    <<: *node
    # Other nodes and cluster clients reach the node by this name.
    environment: {<<: *environment, RINGLANE_ANNOUNCE_HOST: cache1}
    ports: [127.0.0.1:6379:6379]
    volumes: [node1:/data]
  cache2:
    <<: *node
    environment: {<<: *environment, RINGLANE_ANNOUNCE_HOST: cache2}
    volumes: [node2:/data]
  cache3:
    <<: *node
    environment: {<<: *environment, RINGLANE_ANNOUNCE_HOST: cache3}
    volumes: [node3:/data]

volumes:
  node1:
  node2:
  node3:
