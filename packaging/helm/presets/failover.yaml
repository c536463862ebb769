# Three nodes for sessions and job queues. They evict nothing, and keep their keys when all of them stop.
replicas: 3
persistence:
  mode: journal
sentinel:
  enabled: true
settings:
  maxmemory-policy: noeviction
