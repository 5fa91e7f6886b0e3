# /etc/muster/relay.yaml. "muster relay --help" lists every setting.

# From: muster join-token create --for relay
join_token: ""

data_dir: /var/lib/muster-relay
xds_addr: ":7943"
ops_addr: 127.0.0.1:7445
