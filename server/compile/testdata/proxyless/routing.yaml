upstreams:
  - {id: new, scheme: grpc, retries: 9, nodes: {"10.0.0.2:50051": 1}}
services:
  - id: shop
    upstream: {scheme: grpc, nodes: {"10.0.0.1:50051": 1}}
    routes:
      - id: split
        uris: ["/split.S/*"]
        plugins:
          traffic-split:
            rules:
              - {match: [{vars: [[cookie_x, "==", "1"]]}], weighted_upstreams: [{upstream_id: new}]}
              - weighted_upstreams: [{upstream_id: new, weight: 1, headers: {set: {x: "y"}}}, {weight: 3}]
      - id: fault
        uris: ["/fault.S/*"]
        plugins:
          fault-injection:
            delay: {duration: 0.5, percentage: 10}
            abort: {http_status: 503, body: later, vars: [[[cookie_x, "==", "1"]]]}
      - {id: limit, uris: ["/limit.S/*"], plugins: {limit-conn: {conn: 4, burst: 1, default_conn_delay: 1, key: remote_addr, policy: group}}}
      - {id: users, uris: ["/users.S/*"], plugins: {limit-conn: {conn: 4, burst: 0, default_conn_delay: 1, key: http_x_user}}}
      - {id: listed, uris: ["/listed.S/*"], vars: [[uri, in, [/listed.S/A, /listed.S/B, /other.S/A]], [uri, "!", "~~", "B$"]]}
      - {id: negated, uris: ["/*"], vars: [[uri, "!", "~~", "B$"]]}
      - {id: empty, uris: ["/:service/Empty"], upstream: {scheme: grpc, nodes: []}}
