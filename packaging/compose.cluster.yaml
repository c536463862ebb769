# This file runs a three-node cluster on one host, for trying it out. In production, run one node on each host.
# Write RINGLANE_REQUIREPASS and RINGLANE_CLUSTER_PASSWORD to packaging/.env, as docs/install.md#use-the-compose-files
# shows, or export them. Then run:
#   docker compose -f packaging/compose.cluster.yaml up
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
  # The journal keeps the data when all nodes stop. A node refuses to start if it cannot write to /data.
  RINGLANE_APPENDONLY: "yes"
  # The variable may be missing, so that `ps`, `logs` and `down` work in any shell. Protected mode then refuses all
  # clients outside the container, and the log says so. Without either password, a node does not start.
  RINGLANE_REQUIREPASS: ${RINGLANE_REQUIREPASS:-}
  RINGLANE_PROTECTED_MODE: "yes"
  # The nodes authenticate each other with this password. Without it they use the clients' password.
  RINGLANE_CLUSTER_PASSWORD: ${RINGLANE_CLUSTER_PASSWORD:-}

services:
  cache1:
    <<: *node
    # Other nodes and cluster clients reach the node by this name.
    environment: {<<: *environment, RINGLANE_ANNOUNCE_HOST: cache1}
    # These are the main port and the console.
    ports: [127.0.0.1:6379:6379, 127.0.0.1:8379:8379]
    volumes: [node1:/data]
  cache2:
    <<: *node
    environment: {<<: *environment, RINGLANE_ANNOUNCE_HOST: cache2}
    ports: [127.0.0.1:6380:6379, 127.0.0.1:8380:8379]
    volumes: [node2:/data]
  cache3:
    <<: *node
    environment: {<<: *environment, RINGLANE_ANNOUNCE_HOST: cache3}
    ports: [127.0.0.1:6381:6379, 127.0.0.1:8381:8379]
    volumes: [node3:/data]

volumes:
  node1:
  node2:
  node3:
