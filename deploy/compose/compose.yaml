# Three nodes on one computer. See docs/operate/deploy.md#containers.
name: kommander

x-node: &node
  image: kommander
  pull_policy: never
  init: true # also with another entrypoint, so that a node can end beside a volume that hangs
  restart: unless-stopped
  stop_grace_period: 30s
  # Keys and values are held in memory, and the image sizes the heap from this limit. Swapping would delay heartbeats.
  mem_limit: &memory ${MEMORY_LIMIT:-2g}
  memswap_limit: *memory
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  ulimits:
    nofile: 16384
  logging:
    driver: local # rotates its files

x-cluster: &cluster
  KOMMANDER_MEMBERS: a=a:8001,b=b:8001,c=c:8001
  KOMMANDER_SECURITY: shared-secret
  KOMMANDER_SECRET: ${KOMMANDER_SECRET:?set it in .env to the output of openssl rand -hex 32}
  KOMMANDER_HTTP_TOKEN: ${KOMMANDER_HTTP_TOKEN:?set it in .env to the output of openssl rand -hex 32}

services:
  a:
    <<: *node
    environment:
      <<: *cluster
      KOMMANDER_NODE_ID: a
    ports: ["127.0.0.1:7101:7101"]
    volumes: ["data-a:/data"]
  b:
    <<: *node
    environment:
      <<: *cluster
      KOMMANDER_NODE_ID: b
    ports: ["127.0.0.1:7102:7101"]
    volumes: ["data-b:/data"]
  c:
    <<: *node
    environment:
      <<: *cluster
      KOMMANDER_NODE_ID: c
    ports: ["127.0.0.1:7103:7101"]
    volumes: ["data-c:/data"]

volumes:
  data-a:
  data-b:
  data-c:
