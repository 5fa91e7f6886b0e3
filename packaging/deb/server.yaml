# A single server that listens on this machine only, with TLS from its built-in CA. For a cluster, run
# "muster setup server", which replaces this file. "muster config print" lists every setting.
server_id: muster-1
data_dir: /var/lib/muster
bootstrap: true
first_api_key_file: /var/lib/muster/first-api-key

admin_addr: 127.0.0.1:7443
xds_addr: 127.0.0.1:7943
ops_addr: 127.0.0.1:7444
