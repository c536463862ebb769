"""Tests the options that Valkey has added to BGSAVE and SHUTDOWN."""

import os

import pytest
import redis

from support.cluster import until
from support.server import Server


def test_a_cancelled_save_is_no_failure_and_the_next_one_is_whole(tmp_path):
    with Server(dir=tmp_path) as server, redis.Redis(port=server.port) as client:
        client.mset({number: os.urandom(10_000) for number in range(2000)})
        client.set_response_callback("BGSAVE", bytes)
        with pytest.raises(redis.ResponseError, match="not in progress"):
            client.execute_command("BGSAVE", "CANCEL")

        def leaves_no_file():
            (tmp_path / "dump.rdb").unlink(missing_ok=True)
            pipeline = client.pipeline(transaction=False).bgsave().execute_command("BGSAVE", "cancel")
            reply = pipeline.execute(raise_on_error=False)[1]
            until(lambda: not client.info()["rdb_bgsave_in_progress"])
            return reply == b"Background saving cancelled" and not (tmp_path / "dump.rdb").exists()

        until(leaves_no_file)
        assert client.info()["rdb_last_bgsave_status"] == "ok" and client.save()
        client.connection_pool.get_connection().send_command("SHUTDOWN", "SAFE", "NOSAVE")
        until(lambda: server.process.poll() == 0)
    with Server(dir=tmp_path) as server:
        assert redis.Redis(port=server.port).dbsize() == 2000
