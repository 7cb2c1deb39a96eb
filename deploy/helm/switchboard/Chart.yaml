apiVersion: v2
name: switchboard
description: Connection directory for WebSocket clusters, with its directory nodes and gateways
type: application
version: 0.7.0
appVersion: 0.7.0
# The `sleep` action of `preStop`, because the image has no shell.
kubeVersion: ">=1.30.0-0"
keywords: [websocket, presence, push, raft]
