# Three directory nodes, two gateways and a load balancer, secured: `docker compose up -d --wait`.
# docs/operate/compose.md has the variables and the procedures.
name: switchboard

x-hardened: &hardened
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-program: &program
  <<: *hardened
  image: ${IMAGE:-switchboard:0.7.0}
  user: "65532:65532"

x-server: &server
  <<: *program
  restart: unless-stopped
  depends_on:
    init: {condition: service_completed_successfully}
  healthcheck:
    test: [CMD, /switchboard, health]
    # Longer than the balancer needs to find a new gateway.
    interval: 5s
    timeout: 5s
    retries: 3
    # `up --wait` fails after this time, and a large state takes minutes to load.
    start_period: 30m

x-secrets: &secrets {type: volume, source: secrets, target: /secrets, read_only: true, volume: {nocopy: true}}

x-nodes: &nodes ${NODES:-node-1:7200,node-2:7200,node-3:7200}

# Nodes differ only in their host names and volumes.
x-node: &node
  <<: *server
  command: [directory, --nodes, *nodes, --autopilot]
  environment:
    SWITCHBOARD_DATA_DIR: /data/${DATA_DIR:-directory}
    SWITCHBOARD_LISTEN_API: 0.0.0.0:7100
    SWITCHBOARD_LISTEN_PEER: 0.0.0.0:7200
    SWITCHBOARD_CLUSTER_SECRET_FILE: /secrets/cluster.secret
    SWITCHBOARD_FIRST_KEY_FILE: /secrets/first.key
    SWITCHBOARD_METRICS_KEY_FILE: /secrets/metrics.key
    # For `docker compose exec node-1 /switchboard COMMAND`.
    SWITCHBOARD_API: http://127.0.0.1:7100
    SWITCHBOARD_KEY_FILE: /secrets/first.key
  stop_grace_period: 30s

x-gateway: &gateway
  <<: *server
  environment:
    # One reachable node is enough, so more nodes restart no gateway.
    SWITCHBOARD_DIRECTORY: node-1:7200,node-2:7200,node-3:7200
    SWITCHBOARD_LISTEN_CLIENTS: 0.0.0.0:8000
    SWITCHBOARD_LISTEN_API: 0.0.0.0:8100
    SWITCHBOARD_LISTEN_PEER: 0.0.0.0:8200
    SWITCHBOARD_ADVERTISE_URL: ${CLIENTS_URL:-ws://127.0.0.1:8000/ws}
    SWITCHBOARD_CLUSTER_SECRET_FILE: /secrets/cluster.secret
    SWITCHBOARD_CLIENT_TOKEN_HMAC_SECRET_FILE: /secrets/token.secret
    SWITCHBOARD_UPSTREAM_SECRET_FILE: /secrets/upstream.secret
    SWITCHBOARD_METRICS_KEY_FILE: /secrets/metrics.key
    # The networks that Docker chooses from. Gateways publish no ports.
    SWITCHBOARD_TRUSTED_PROXIES: 10.0.0.0/8,172.16.0.0/12,192.168.0.0/16
    SWITCHBOARD_DRAIN: 30s
  volumes: [*secrets]
  stop_grace_period: 35s

services:
  # Writes the missing secrets, and keeps the others. A new volume at /data belongs to the user of
  # the image.
  init:
    <<: *program
    command: [init, --dir, /data]
    network_mode: none
    volumes: ["secrets:/data"]

  node-1: {<<: *node, hostname: node-1, volumes: [*secrets, "node-1:/data"]}
  node-2: {<<: *node, hostname: node-2, volumes: [*secrets, "node-2:/data"]}
  node-3: {<<: *node, hostname: node-3, volumes: [*secrets, "node-3:/data"]}
  node-4: {<<: *node, hostname: node-4, volumes: [*secrets, "node-4:/data"], profiles: [five]}
  node-5: {<<: *node, hostname: node-5, volumes: [*secrets, "node-5:/data"], profiles: [five]}

  gateway-1:
    <<: *gateway
    command: [gateway, --id, gateway-1, --advertise-api, "gateway-1:8100", --advertise-peer, "gateway-1:8200"]
  gateway-2:
    <<: *gateway
    command: [gateway, --id, gateway-2, --advertise-api, "gateway-2:8100", --advertise-peer, "gateway-2:8200"]

  balancer:
    <<: *hardened
    image: haproxy:3.2-alpine
    user: "99:99"
    entrypoint: [haproxy, -W, -db, -f, /etc/haproxy.cfg]
    restart: unless-stopped
    volumes: ["./haproxy.cfg:/etc/haproxy.cfg:ro"]
    ports:
      - ${CLIENTS_BIND:-127.0.0.1:8000}:8000
      - ${API_BIND:-127.0.0.1:8100}:8100
    healthcheck:
      test: [CMD, wget, -q, -O, /dev/null, "http://127.0.0.1:8000/readyz"]
      interval: 5s
      timeout: 5s
      retries: 3
      start_period: 2m
    # The signal of the image waits for all WebSockets to end.
    stop_signal: SIGTERM
    stop_grace_period: 10s

  prometheus:
    <<: *hardened
    image: prom/prometheus:v3.5.0
    profiles: [monitoring]
    # The owner of the key, and the group that may write to /prometheus.
    user: "65532:65534"
    entrypoint: [prometheus, --config.file=/etc/prometheus/prometheus.yml, --storage.tsdb.path=/prometheus]
    restart: unless-stopped
    depends_on:
      init: {condition: service_completed_successfully}
    volumes:
      - ./monitoring/prometheus.yaml:/etc/prometheus/prometheus.yml:ro
      - ./monitoring/alerts.yaml:/etc/prometheus/alerts.yaml:ro
      - ./monitoring/compose:/etc/prometheus/targets:ro
      # No other secret of the volume.
      - {<<: *secrets, target: /etc/prometheus/metrics.key, volume: {nocopy: true, subpath: metrics.key}}
      - prometheus:/prometheus
    ports:
      - ${PROMETHEUS_BIND:-127.0.0.1:9090}:9090
    healthcheck:
      test: [CMD, wget, -q, -O, /dev/null, "http://127.0.0.1:9090/-/ready"]
      interval: 5s
      timeout: 5s
      retries: 3
      start_period: 5m
    stop_grace_period: 30s

volumes:
  secrets:
  prometheus:
  node-1:
  node-2:
  node-3:
  node-4:
  node-5:
