#!/bin/sh
# The dns_command of an ACME issuer, for name servers that accept dynamic updates (RFC 2136), such as BIND.
# It needs nsupdate, from Debian's package bind9-dnsutils. Copy it to every server, and set the three values below.
# See docs/traffic/acme.md.
#
#   acme-nsupdate.sh present|cleanup FQDN. VALUE
set -eu

# The zone's primary name server.
server=ns1.example.com
port=53
# A TSIG key from tsig-keygen, readable by the user muster. Allow it only the TXT records of challenges:
#   update-policy { grant acme name _acme-challenge.example.com. TXT; };
key=/etc/muster/acme-tsig.key

usage() {
	echo "usage: $0 present|cleanup FQDN. VALUE" >&2
	exit 2
}
[ $# = 3 ] || usage
# nsupdate would read other characters as further commands.
case $2$3 in *[!A-Za-z0-9_.-]*) usage ;; esac
case $1 in
present) update="add $2 60" ;;
cleanup) update="delete $2" ;;
*) usage ;;
esac

# Other values of the same name stay. Beside a CNAME, the name server would ignore the record and report success.
exec nsupdate -v -t 30 -k "$key" <<END
server $server $port
prereq nxrrset $2 CNAME
update $update TXT "$3"
send
END
