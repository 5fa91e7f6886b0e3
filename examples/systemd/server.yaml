# /etc/muster/server.yaml of server b in a cluster of a, b and c, for hosts that configuration
# management sets up. "muster config print" lists every setting.
server_id: b
raft_advertise: b.example.org:7100

# The first server has "bootstrap: true" instead of these two, until it has started once. Create the
# token there: muster join-token create --for server
servers: [a.example.org:7100, b.example.org:7100, c.example.org:7100]
join_token: ""

data_dir: /var/lib/muster
first_api_key_file: /var/lib/muster/first-api-key
# Secret managers and ACME issuers. The file must exist, and can have just "managers: []".
# secrets_file: /etc/muster/secrets.yaml
admin_addr: ":7443"
xds_addr: ":7943"
raft_addr: ":7100"
ops_addr: 127.0.0.1:7444
