apiVersion: v2
name: larder
description: Durable, Redis-compatible cache. Three nodes that bootstrap a cluster automatically.
type: application
version: 0.15.0
appVersion: 0.15.0
kubeVersion: ">=1.25.0-0"
keywords: [redis, cache, database]
