# Three muster servers with TLS on every port, and an embedded gateway. They get their certificates
# from the cluster's built-in CA, for join tokens.
#
#   ./create.sh             # once: creates the cluster, and prints how to reach it
#   docker compose up -d    # afterwards
#
# A real installation puts each server on a separate machine; see docs/start/production.md.

x-muster: &muster
  build: ../..
  image: muster
  restart: unless-stopped
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  ulimits: {nofile: 65536, core: 0}

# create.sh sets the variables. They matter only while a volume is empty.
x-settings: &settings
  MUSTER_DATA_DIR: /data
  MUSTER_ADMIN_ADDR: 0.0.0.0:7443
  MUSTER_XDS_ADDR: 0.0.0.0:7943
  MUSTER_RAFT_ADDR: 0.0.0.0:7100
  MUSTER_FIRST_API_KEY_FILE: /data/first-api-key
  MUSTER_BOOTSTRAP: ${BOOTSTRAP-false}
  MUSTER_SERVERS: ${SERVERS-muster-1:7100,muster-2:7100,muster-3:7100}
  MUSTER_JOIN_TOKEN: ${SERVER_TOKEN-}

services:
  muster-1:
    <<: *muster
    command: [server, --server-id=muster-1, "--raft-advertise=muster-1:7100"]
    environment: *settings
    ports: ["7443:7443"]
    volumes: [muster-1:/data]

  muster-2:
    <<: *muster
    command: [server, --server-id=muster-2, "--raft-advertise=muster-2:7100"]
    environment: *settings
    ports: ["7444:7443"]
    volumes: [muster-2:/data]

  muster-3:
    <<: *muster
    command: [server, --server-id=muster-3, "--raft-advertise=muster-3:7100"]
    environment: *settings
    ports: ["7445:7443"]
    volumes: [muster-3:/data]

  gateway:
    <<: *muster
    command: [gateway, --node-id=gateway-1, --data-dir=/data]
    environment:
      MUSTER_JOIN_TOKEN: ${GATEWAY_TOKEN-}
    ports: ["9080:9080", "9443:9443"]
    volumes: [gateway:/data]

volumes:
  muster-1:
  muster-2:
  muster-3:
  gateway:
