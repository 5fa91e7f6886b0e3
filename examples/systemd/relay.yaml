# /etc/muster/relay.yaml. "muster relay --help" lists every setting.

# The default is relay-HOSTNAME. A host that has joined must keep its ID.
#relay_id: NAME

# From: muster join-token create --for relay
join_token: ""

data_dir: /var/lib/muster-relay
xds_addr: ":7943"
ops_addr: 127.0.0.1:7445
