#!/bin/sh
# Creates the cluster of compose.yaml, with a group default. It saves an admin key and the CA in tls/.
# If it is interrupted, run it again.
set -eu
umask 077
cd "$(dirname "$0")"
if [ -e tls/api-keys.json ]; then
	echo "This cluster was made with prepare.sh: start it with docker compose -f compose.own-ca.yaml up -d." >&2
	exit 1
elif [ -e tls/admin.key ]; then
	echo "The cluster exists: start it with docker compose up -d. To start anew, run docker compose down -v and delete tls/." >&2
	exit 1
fi

muster() {
	docker compose exec -T muster-1 /muster --addr https://muster-1:7443 --ca-file /data/tls/ca.pem --api-key-file /data/first-api-key "$@"
}

await() {
	tries=60
	until muster ca status >/dev/null 2>&1; do
		tries=$((tries - 1))
		[ $tries -gt 0 ] || { echo "muster-1 is not ready: see docker compose logs muster-1" >&2; exit 1; }
		sleep 1
	done
}

BOOTSTRAP=true SERVERS='' docker compose up -d --build muster-1
await
muster get -g default >/dev/null 2>&1 || muster group create default
SERVER_TOKEN=$(muster join-token create --for server --servers muster-1:7943)
GATEWAY_TOKEN=$(muster join-token create --for data-plane -g default --servers muster-1:7943)
export SERVER_TOKEN GATEWAY_TOKEN
mkdir -p tls
muster ca bundle >tls/ca.pem

# Restart muster-1 without bootstrap, so that it never creates a second cluster. Then the others join.
docker compose up -d muster-1
await
docker compose up -d
muster api-key rotate admin --overlap 0 >tls/admin.key.new
mv tls/admin.key.new tls/admin.key
echo "export MUSTER_ADDR=https://localhost:7443,https://localhost:7444,https://localhost:7445"
echo "export MUSTER_CA_FILE=$PWD/tls/ca.pem MUSTER_API_KEY=\$(cat $PWD/tls/admin.key)"
