# Three nodes as one broker, for clients of this machine: docker compose -f docs/deploy/compose.yaml up
# This prints a link to the dashboard: docker compose -f docs/deploy/compose.yaml exec node-1 shoalmq dashboard
# Other machines need authentication (docs/security.md); nodes on several machines need a secret and certificates (docs/cluster.md).
name: shoalmq

x-node: &node
  image: shoalmq
  build:
    context: ../..
    dockerfile: docs/deploy/Dockerfile
  restart: unless-stopped
  # Longer than shutdown.timeoutMs.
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
  environment:
    SHOALMQ_CLUSTER__HOST: 0.0.0.0
    SHOALMQ_CLUSTER__SEEDS: node-1,node-2,node-3
    # Only these three containers are in the network of this file.
    SHOALMQ_CLUSTER__INSECURE: "true"
    # The ports below are open to this machine only.
    # To require logins, replace the next line with SHOALMQ_AUTH__REQUIRE_LOGINS: "true", and add users.
    SHOALMQ_AUTH__ANONYMOUS: "true"
    SHOALMQ_LISTENERS__TCP__HOST: 0.0.0.0
    SHOALMQ_LISTENERS__WS__HOST: 0.0.0.0
    SHOALMQ_ADMIN__HOST: 0.0.0.0

services:
  node-1:
    <<: *node
    hostname: node-1
    ports: ["127.0.0.1:1883:1883", "127.0.0.1:8080:8080", "127.0.0.1:9465:9465"]
    volumes: ["data-1:/var/lib/shoalmq"]
  node-2:
    <<: *node
    hostname: node-2
    ports: ["127.0.0.1:1884:1883", "127.0.0.1:8081:8080"]
    volumes: ["data-2:/var/lib/shoalmq"]
  node-3:
    <<: *node
    hostname: node-3
    ports: ["127.0.0.1:1885:1883", "127.0.0.1:8082:8080"]
    volumes: ["data-3:/var/lib/shoalmq"]

volumes:
  data-1:
  data-2:
  data-3:
