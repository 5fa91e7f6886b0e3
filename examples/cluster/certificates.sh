#!/bin/sh
# Creates the certificates of a muster cluster with openssl, for trying it out and as a
# recipe for your own CA. Run it again to renew: servers reload new files without
# a restart.
#
#   certificates.sh ca        DIR TRUST_DOMAIN     the CA, in DIR/ca.pem
#   certificates.sh server    DIR ID HOST...       DIR/server-ID.pem and .key
#   certificates.sh dataplane DIR GROUP NODE       DIR/dp-GROUP-NODE.pem and .key
#   certificates.sh relay     DIR ID HOST...       DIR/relay-ID.pem and .key
#
# A server's certificate is for all its ports. Other servers check its URI,
# spiffe://TRUST_DOMAIN/server/ID; data planes and operators check its hosts. A data
# plane's certificate names its group and node. A relay's names its hosts and
# spiffe://TRUST_DOMAIN/relay/ID, which is for any group; CARRIES="edge shop" limits it to
# those groups. Certificates are valid for DAYS days: by default 30, and 3650 for the CA.
set -eu
umask 077

usage() {
	sed -n '6,9s/^# \{0,1\}//p' "$0" >&2
	exit 2
}

[ $# -ge 3 ] || usage
command=$1 dir=$2
shift 2

# leaf NAME COMMON_NAME SUBJECT_ALT_NAMES
leaf() {
	openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj "/CN=$2" \
		-keyout "$dir/$1.key.new" -out "$dir/$1.csr" 2>/dev/null
	printf 'basicConstraints=critical,CA:FALSE\nkeyUsage=critical,digitalSignature\nextendedKeyUsage=serverAuth,clientAuth\nsubjectAltName=%s\n' "$3" >"$dir/$1.ext"
	openssl x509 -req -in "$dir/$1.csr" -CA "$dir/ca.pem" -CAkey "$dir/ca.key" -days "${DAYS:-30}" \
		-extfile "$dir/$1.ext" -out "$dir/$1.pem.new" 2>/dev/null
	rm "$dir/$1.csr" "$dir/$1.ext"
	# Rename complete files into place: servers read them again at any time.
	mv "$dir/$1.key.new" "$dir/$1.key"
	mv "$dir/$1.pem.new" "$dir/$1.pem"
}

case $command in
ca)
	[ $# -eq 1 ] || usage
	mkdir -p "$dir"
	printf '%s\n' "$1" >"$dir/trust-domain"
	openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days "${DAYS:-3650}" -subj "/CN=muster $1" \
		-addext 'basicConstraints=critical,CA:TRUE,pathlen:0' -addext 'keyUsage=critical,keyCertSign' \
		-keyout "$dir/ca.key" -out "$dir/ca.pem" 2>/dev/null
	;;
server | relay)
	[ $# -ge 2 ] || usage
	id=$1
	shift
	uri="URI:spiffe://$(cat "$dir/trust-domain")/$command/$id"
	names=$uri
	if [ "$command" = relay ] && [ -n "${CARRIES:-}" ]; then
		names=$uri/group
		for group in $CARRIES; do
			names=$names/$group
		done
	fi
	for host; do
		case $host in
		*[!0-9.]*) names="$names,DNS:$host" ;;
		*) names="$names,IP:$host" ;;
		esac
	done
	leaf "$command-$id" "$id" "$names"
	;;
dataplane)
	[ $# -eq 2 ] || usage
	leaf "dp-$1-$2" "$2" "URI:spiffe://$(cat "$dir/trust-domain")/group/$1/node/$2"
	;;
*) usage ;;
esac
