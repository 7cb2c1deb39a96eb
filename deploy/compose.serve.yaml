# Three processes of `serve` and a load balancer, secured. docs/operate/compose.md has the variables
# and the procedures. The other services are those of compose.yaml, which has to lie beside this file.
name: switchboard

# Hosts differ only in their names and volumes.
x-host: &host
  command: [serve, --nodes, "node-1,node-2,node-3"]
  environment:
    SWITCHBOARD_DATA_DIR: /data/${DATA_DIR:-.}
    SWITCHBOARD_LISTEN_CLIENTS: 0.0.0.0:8000
    SWITCHBOARD_LISTEN_API: 0.0.0.0:8100
    SWITCHBOARD_ADVERTISE_URL: ${CLIENTS_URL:-ws://127.0.0.1:8000/ws}
    SWITCHBOARD_CLIENT_TOKEN_HMAC_SECRET_FILE: /secrets/token.secret
    SWITCHBOARD_UPSTREAM_SECRET_FILE: /secrets/upstream.secret
    # The networks that Docker chooses from. Hosts publish no ports.
    SWITCHBOARD_TRUSTED_PROXIES: 10.0.0.0/8,172.16.0.0/12,192.168.0.0/16
    SWITCHBOARD_DRAIN: 30s
  stop_grace_period: 40s

services:
  init: {extends: {file: compose.yaml, service: init}}

  node-1: {<<: *host, extends: {file: compose.yaml, service: node-1}}
  node-2: {<<: *host, extends: {file: compose.yaml, service: node-2}}
  node-3: {<<: *host, extends: {file: compose.yaml, service: node-3}}

  balancer:
    extends: {file: compose.yaml, service: balancer}
    environment: {SERVE: "yes"}

  prometheus:
    extends: {file: compose.yaml, service: prometheus}
    volumes: ["./monitoring/compose.serve:/etc/prometheus/targets:ro"]

volumes:
  secrets:
  prometheus:
  node-1:
  node-2:
  node-3:
