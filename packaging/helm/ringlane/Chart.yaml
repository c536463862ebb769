apiVersion: v2
name: ringlane
description: A distributed, Redis-compatible in-memory cache
type: application
version: 0.4.0
appVersion: "0.4.0"
kubeVersion: ">=1.27.0-0"
keywords: [cache, redis, valkey]
annotations:
  licenses: MIT OR Apache-2.0
