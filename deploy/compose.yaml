# Three nodes on one machine, at localhost:8080, 8081 and 8082. See docs/guides/containers.md.

name: counter

x-node: &node
  build:
    context: ..
    dockerfile: deploy/Dockerfile
  image: counter-server
  environment:
    COUNTER_HOST: "::"
    COUNTER_DATA: /data/counter.db
    COUNTER_SECRET_FILE: /run/secrets/counter
    # Ports on 127.0.0.1 need tokens too: before Docker 28, other machines can reach them.
    COUNTER_TOKEN_FILE: /run/secrets/tokens
    COUNTER_PEERS: node1:8080,node2:8080,node3:8080
  # The mounted files keep their owner and mode from the host.
  user: ${OWNER:-1000}:65532
  secrets: [counter, tokens]
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: unless-stopped
  # A graceful shutdown takes up to --drain-timeout plus 10 seconds.
  stop_grace_period: 20s

services:
  node1:
    <<: *node
    ports: ["127.0.0.1:8080:8080"]
    volumes: ["data1:/data"]
  node2:
    <<: *node
    ports: ["127.0.0.1:8081:8080"]
    volumes: ["data2:/data"]
  node3:
    <<: *node
    ports: ["127.0.0.1:8082:8080"]
    volumes: ["data3:/data"]

volumes:
  data1:
  data2:
  data3:

# After changing one of these files, run compose/reload.
secrets:
  counter:
    file: ./secret
  tokens:
    file: ./tokens
