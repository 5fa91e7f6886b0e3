# /etc/muster/server.yaml for server a in a cluster of a, b and c.
# `muster config print` lists every setting.
server_id: a
data_dir: /var/lib/muster

# The same on each server. With a new data_dir the server joins the existing cluster, or
# one server creates a new one if all report that there is none.
bootstrap: true
join: [a.example.org:7100, b.example.org:7100, c.example.org:7100]

admin_addr: 0.0.0.0:7443
xds_addr: 0.0.0.0:7943
raft_addr: 0.0.0.0:7100
raft_advertise: a.example.org:7100
ops_addr: 127.0.0.1:7444

# The same file on each server; `muster api-key create` creates it.
api_keys_file: /etc/muster/api-keys.json
trust_domain: example.org

# One certificate serves all ports; see examples/cluster/certificates.sh. The files
# may be replaced at any time.
admin_tls_cert_file: /etc/muster/server.pem
admin_tls_key_file: /etc/muster/server.key
xds_tls_cert_file: /etc/muster/server.pem
xds_tls_key_file: /etc/muster/server.key
xds_tls_client_ca_file: /etc/muster/ca.pem
raft_tls_cert_file: /etc/muster/server.pem
raft_tls_key_file: /etc/muster/server.key
raft_tls_ca_file: /etc/muster/ca.pem

# A server that has been unreachable for a day is removed, as long as three others remain.
remove_dead_min_quorum: 3
remove_dead_after: 24h
log_format: json
