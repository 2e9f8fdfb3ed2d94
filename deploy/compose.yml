# Three nodes that bootstrap one cluster. Clients need the password:
#   printf 'LARDER_SECRET=%s\nLARDER_PASSWORD=%s\n' $(openssl rand -hex 32) $(openssl rand -hex 32) > deploy/.env
#   docker compose -f deploy/compose.yml up
# LARDER_CONF_ followed by a directive's name sets that directive. Unlike arguments, the environment is not shown by ps.
x-node: &node
  build: ..
  image: larder
  restart: always
x-environment: &environment
  LARDER_CONF_REQUIREPASS: ${LARDER_PASSWORD:?set it to the password for clients}
  LARDER_CONF_CLUSTER_SECRET: ${LARDER_SECRET:?set it to any secret text that the nodes share}
  LARDER_CONF_CLUSTER_EXPECT: 3
  LARDER_CONF_CLUSTER_JOIN: larder-1:6379,larder-2:6379,larder-3:6379
  REDISCLI_AUTH: ${LARDER_PASSWORD:?} # for redis-cli in the containers
services:
  larder-1:
    <<: *node
    environment: {<<: *environment, LARDER_CONF_CLUSTER_ANNOUNCE_HOST: larder-1}
    ports: ["127.0.0.1:6379:6379"]
    volumes: ["data-1:/data"]
  larder-2:
    <<: *node
    environment: {<<: *environment, LARDER_CONF_CLUSTER_ANNOUNCE_HOST: larder-2}
    volumes: ["data-2:/data"]
  larder-3:
    <<: *node
    environment: {<<: *environment, LARDER_CONF_CLUSTER_ANNOUNCE_HOST: larder-3}
    volumes: ["data-3:/data"]
volumes:
  data-1:
  data-2:
  data-3:
