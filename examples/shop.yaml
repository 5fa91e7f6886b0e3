# A small shop, in API7's adc format. Its upstream is the echo server of
# `muster dev`, so everything here can be tried immediately:
#
#   muster apply -f examples/shop.yaml --wait
#   curl http://shop.localhost:9080/catalog/shoes
#   curl http://shop.localhost:9080/orders/17                          # 401
#   curl -H 'apikey: alice-secret' http://shop.localhost:9080/orders/17
services:
  - id: shop
    name: shop
    description: Everything a customer sees.
    labels: {team: storefront}
    hosts: [shop.localhost]
    upstream:
      type: roundrobin
      nodes:
        - {host: 127.0.0.1, port: 7180, weight: 1}
      timeout: {connect: 2, send: 10, read: 10}
    routes:
      - id: catalog
        name: catalog
        uris: [/catalog/*]
        methods: [GET, HEAD]
        plugins:
          limit-count: {count: 100, time_window: 60, rejected_code: 429}
      - id: orders
        name: orders
        uris: [/orders, /orders/*]
        plugins:
          key-auth: {}
          proxy-rewrite:
            headers: {set: {X-Shop-Area: orders}}

consumers:
  - username: alice
    description: A customer with a key.
    credentials:
      - id: laptop
        name: laptop
        type: key-auth
        config: {key: alice-secret}

global_rules:
  cors:
    allow_origins: "https://shop.example.com"
    allow_methods: "GET,POST"
