# Adds TLS and tokens to compose.yaml. Put these files in deploy/:
#
#     ca.crt              your CA certificate
#     node.crt, node.key  a certificate for the names node1, node2, node3 and localhost
#     tokens              client tokens
#
# docs/operations.md shows how to create them. From the project root:
#
#     chmod 600 deploy/node.key deploy/tokens
#     OWNER=$(id -u) docker compose -f deploy/compose.yaml -f deploy/compose.tls.yaml up --build

x-node: &node
  command:
    - "--host=::"
    - --secret-file=/run/secrets/counter
    - --peers=node1:8080,node2:8080,node3:8080
    - --tls-cert=/run/secrets/node.crt
    - --tls-key=/run/secrets/node.key
    - --tls-ca=/run/secrets/ca.crt
    - --token-file=/run/secrets/tokens
  secrets: [counter, node.crt, node.key, ca.crt, tokens]

services:
  node1:
    <<: *node
  node2:
    <<: *node
  node3:
    <<: *node

secrets:
  node.crt:
    file: ./node.crt
  node.key:
    file: ./node.key
  ca.crt:
    file: ./ca.crt
  tokens:
    file: ./tokens
