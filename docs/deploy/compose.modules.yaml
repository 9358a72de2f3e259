# Clients on nodes of their own, two of them, and stored data on three others: docker compose -f docs/deploy/compose.modules.yaml up
# This prints a link to the dashboard: docker compose -f docs/deploy/compose.modules.yaml exec front-1 shoalmq dashboard
# Scale the nodes for clients as you need them; what is said in compose.yaml holds here, too.
name: shoalmq-modules

x-node: &node
  image: shoalmq
  build:
    context: ../..
    dockerfile: docs/deploy/Dockerfile
  restart: unless-stopped
  stop_grace_period: 30s
  ulimits:
    nofile: 1048576
  # "up --wait" ends when every node serves its clients and their stored sessions.
  healthcheck:
    test:
      - CMD
      - bash
      - -c
      - exec 3<>/dev/tcp/127.0.0.1/9464 && printf 'GET /readyz?strict=1 HTTP/1.0\r\n\r\n' >&3 && grep '^HTTP/1.1 200' <&3
    interval: 10s
    start_period: 15m

x-common: &common
  SHOALMQ_CLUSTER__HOST: 0.0.0.0
  SHOALMQ_CLUSTER__SEEDS: store-1,store-2,store-3
  SHOALMQ_CLUSTER__INSECURE: "true"

x-store: &store
  <<: *common
  SHOALMQ_SERVICES__MQTT__ENABLED: "false"

x-front: &front
  <<: *common
  SHOALMQ_SERVICES__INBOX__ENABLED: "false"
  SHOALMQ_SERVICES__RETAIN__ENABLED: "false"
  # To require logins, replace the next line with SHOALMQ_AUTH__REQUIRE_LOGINS: "true", and add users.
  SHOALMQ_AUTH__ANONYMOUS: "true"
  SHOALMQ_LISTENERS__TCP__HOST: 0.0.0.0
  SHOALMQ_LISTENERS__WS__HOST: 0.0.0.0
  SHOALMQ_ADMIN__HOST: 0.0.0.0

services:
  store-1:
    <<: *node
    hostname: store-1
    environment: *store
    volumes: ["store-1:/var/lib/shoalmq"]
  store-2:
    <<: *node
    hostname: store-2
    environment: *store
    volumes: ["store-2:/var/lib/shoalmq"]
  store-3:
    <<: *node
    hostname: store-3
    environment: *store
    volumes: ["store-3:/var/lib/shoalmq"]
  front-1:
    <<: *node
    hostname: front-1
    environment: *front
    ports: ["127.0.0.1:1883:1883", "127.0.0.1:8080:8080", "127.0.0.1:9465:9465"]
  front-2:
    <<: *node
    hostname: front-2
    environment: *front
    ports: ["127.0.0.1:1884:1883", "127.0.0.1:8081:8080"]

volumes:
  store-1:
  store-2:
  store-3:
