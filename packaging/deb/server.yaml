# A single server that listens on this machine only. `muster config print` lists every setting;
# /usr/share/doc/muster/examples/cluster-server.yaml configures a cluster member with TLS.
server_id: muster-1
data_dir: /var/lib/muster
bootstrap: true

# Plaintext, which is for loopback addresses only.
insecure: true
admin_addr: 127.0.0.1:7443
xds_addr: 127.0.0.1:7943
ops_addr: 127.0.0.1:7444
