# The cluster of compose.yaml, with certificates from your own CA instead of join tokens.
#
# As root, because only the containers may read the files:
#
#   ./prepare.sh              # certificates and an API key
#   docker compose -f compose.own-ca.yaml up -d --build
#   export MUSTER_ADDR=https://localhost:7443,https://localhost:7444,https://localhost:7445
#   export MUSTER_API_KEY=$(cat tls/admin.key)
#   muster --ca-file tls/ca.pem cluster peers
#   muster --ca-file tls/ca.pem group create default
#
# --bootstrap and --servers apply only while a data directory is new: the server joins the
# existing cluster, or one server creates a new one if all report that there is none.
# A real installation puts each server on a separate machine.

x-server: &server
  build: ../..
  image: muster
  restart: unless-stopped
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  ulimits: {nofile: 65536, core: 0}

services:
  muster-1:
    <<: *server
    command:
      - server
      - --server-id=muster-1
      - --data-dir=/data
      - --bootstrap
      - --servers=muster-1:7100,muster-2:7100,muster-3:7100
      - --admin-addr=0.0.0.0:7443
      - --xds-addr=0.0.0.0:7943
      - --raft-addr=0.0.0.0:7100
      - --raft-advertise=muster-1:7100
      - --api-keys-file=/tls/api-keys.json
      - --trust-domain=example.org
      - --admin-tls-cert-file=/tls/server.pem
      - --admin-tls-key-file=/tls/server.key
      - --xds-tls-cert-file=/tls/server.pem
      - --xds-tls-key-file=/tls/server.key
      - --xds-tls-client-ca-file=/tls/ca.pem
      - --servers-cert-file=/tls/server.pem
      - --servers-key-file=/tls/server.key
      - --servers-ca-file=/tls/ca.pem
    ports: ["7443:7443", "7943:7943"]
    volumes: [./tls/muster-1:/tls:ro, muster-1:/data]

  muster-2:
    <<: *server
    command:
      - server
      - --server-id=muster-2
      - --data-dir=/data
      - --bootstrap
      - --servers=muster-1:7100,muster-2:7100,muster-3:7100
      - --admin-addr=0.0.0.0:7443
      - --xds-addr=0.0.0.0:7943
      - --raft-addr=0.0.0.0:7100
      - --raft-advertise=muster-2:7100
      - --api-keys-file=/tls/api-keys.json
      - --trust-domain=example.org
      - --admin-tls-cert-file=/tls/server.pem
      - --admin-tls-key-file=/tls/server.key
      - --xds-tls-cert-file=/tls/server.pem
      - --xds-tls-key-file=/tls/server.key
      - --xds-tls-client-ca-file=/tls/ca.pem
      - --servers-cert-file=/tls/server.pem
      - --servers-key-file=/tls/server.key
      - --servers-ca-file=/tls/ca.pem
    ports: ["7444:7443", "7944:7943"]
    volumes: [./tls/muster-2:/tls:ro, muster-2:/data]

  muster-3:
    <<: *server
    command:
      - server
      - --server-id=muster-3
      - --data-dir=/data
      - --bootstrap
      - --servers=muster-1:7100,muster-2:7100,muster-3:7100
      - --admin-addr=0.0.0.0:7443
      - --xds-addr=0.0.0.0:7943
      - --raft-addr=0.0.0.0:7100
      - --raft-advertise=muster-3:7100
      - --api-keys-file=/tls/api-keys.json
      - --trust-domain=example.org
      - --admin-tls-cert-file=/tls/server.pem
      - --admin-tls-key-file=/tls/server.key
      - --xds-tls-cert-file=/tls/server.pem
      - --xds-tls-key-file=/tls/server.key
      - --xds-tls-client-ca-file=/tls/ca.pem
      - --servers-cert-file=/tls/server.pem
      - --servers-key-file=/tls/server.key
      - --servers-ca-file=/tls/ca.pem
    ports: ["7445:7443", "7945:7943"]
    volumes: [./tls/muster-3:/tls:ro, muster-3:/data]

  gateway:
    <<: *server
    command:
      - gateway
      - --group=default
      - --node-id=gateway-1
      - --servers=muster-1:7943,muster-2:7943,muster-3:7943
      - --data-dir=/data
      - --servers-ca-file=/tls/ca.pem
      - --servers-cert-file=/tls/dp.pem
      - --servers-key-file=/tls/dp.key
      - --ops-addr=0.0.0.0:7085
    ports: ["9080:9080", "9443:9443"]
    volumes: [./tls/gateway-1:/tls:ro, gateway:/data]

volumes:
  muster-1:
  muster-2:
  muster-3:
  gateway:
