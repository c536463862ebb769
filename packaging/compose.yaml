# This file runs a single server:
#   RINGLANE_REQUIREPASS=secret docker compose -f packaging/compose.yaml up
# The password can also be in packaging/.env; see docs/install.md#use-the-compose-files.
name: ringlane

services:
  cache:
    image: ringlane
    build:
      context: ..
      dockerfile: packaging/Dockerfile
      args: [SOURCE_COMMIT]
    environment:
      # The variable may be missing, so that `ps`, `logs` and `down` work in any shell. Protected mode then refuses all
      # clients outside the container, and the log says so.
      RINGLANE_REQUIREPASS: ${RINGLANE_REQUIREPASS:-}
      RINGLANE_PROTECTED_MODE: "yes"
      # Refuse to start if /data cannot be written. Unlike Redis, evict keys when the cache is full.
      RINGLANE_DEFAULTS: redis
      RINGLANE_MAXMEMORY_POLICY: adaptive
      # Save a snapshot periodically and at shutdown. RINGLANE_APPENDONLY: "yes" also keeps the writes in between.
      RINGLANE_SAVE: "3600 1 300 100 60 10000"
    volumes: [data:/data]
    ports:
      - 127.0.0.1:6379:6379
      - 127.0.0.1:8379:8379
    # maxmemory defaults to 80% of this limit.
    mem_limit: 1gb
    read_only: true
    cap_drop: [ALL]
    security_opt: [no-new-privileges:true]
    restart: unless-stopped
    # The server saves before it exits.
    stop_grace_period: 2m

volumes:
  data:
