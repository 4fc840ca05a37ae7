# Adds a data volume to each node in compose.yaml. From the project root:
#
#     OWNER=$(id -u) docker compose -f deploy/compose.yaml -f deploy/compose.data.yaml up --build

x-node: &node
  environment:
    COUNTER_DATA: /data/counter.db

services:
  node1:
    <<: *node
    volumes: ["data1:/data"]
  node2:
    <<: *node
    volumes: ["data2:/data"]
  node3:
    <<: *node
    volumes: ["data3:/data"]

volumes:
  data1:
  data2:
  data3:
