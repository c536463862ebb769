# This file runs a single server:
#   RINGLANE_REQUIREPASS=secret docker compose -f packaging/compose.yaml up
name: ringlane

services:
  cache:
    image: ringlane
    build:
      context: ..
      dockerfile: packaging/Dockerfile
      args: [SOURCE_COMMIT]
    environment:
      RINGLANE_REQUIREPASS: ${RINGLANE_REQUIREPASS:?set it to the password that clients send}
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
