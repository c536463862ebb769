# A large cache that grows and shrinks with its load, and moves cold values to a disk. It needs the Prometheus Operator
# and prometheus-adapter.
layout: spread
autoscaling:
  enabled: true
resources:
  requests:
    cpu: 4
  limits:
    memory: 16Gi
cold:
  size: 100Gi
metrics:
  podMonitor: true
  rules: true
