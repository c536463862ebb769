# A standalone server that restarts with its keys.
persistence:
  mode: snapshots
