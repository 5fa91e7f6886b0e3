# A route for each plugin, on which every request passes, except that client-cert-auth refuses all. From
# one revision to the next ROUND rises by one, FLIP turns between true and false, and NODE between two
# backends. Dollar signs are as in the behaviour cases; the backend b allows all as Keycloak does, c as
# OPA does.
plugin_metadata:
  opentelemetry: {collector: {address: "127.0.0.1:$collector"}}
ssls:
- {id: renewed, snis: [all.test], cert: CERT, key: PRIVATE}
- {id: new-ROUND, snis: [new-ROUND.test], cert: $cert(new-ROUND.test), key: $key(new-ROUND.test)}
consumers:
- username: steady
  plugins:
    key-auth: {key: steady}
    basic-auth: {username: bob, password: word}
    jwt-auth: {key: steady, secret: 0123456789abcdef0123456789abcdef, lifetime_grace_period: ROUND}
    limit-count: {count: ROUND00000, time_window: 1}
- username: new-ROUND
  plugins:
    key-auth: {key: new-ROUND}
    basic-auth: {username: new-ROUND, password: word}
    jwt-auth: {key: new-ROUND, secret: 0123456789abcdef0123456789abcdef}
    hmac-auth: {key_id: new-ROUND, secret_key: word}
services:
- name: tcp
  type: stream
  upstream: {scheme: tcp, nodes: [{host: 127.0.0.1, port: NODE}]}
  stream_routes:
  - {name: new-ROUND, server_port: $port(tcp), remote_addr: "2001:db8::ROUND"}
  - name: steady
    server_port: $port(tcp)
    plugins:
      ip-restriction: {blacklist: ["2001:db8::ROUND"]}
      limit-conn: {conn: ROUND000, burst: 0, default_conn_delay: 1, key: server_addr}
- name: http
  upstream: {nodes: [{host: 127.0.0.1, port: NODE}]}
  routes:
  - {name: affinity-cookie, uris: [/affinity-cookie], upstream: {type: chash, hash_on: cookie, key: route, nodes: [{host: 127.0.0.1, port: NODE}]}, plugins: {affinity-cookie: {max_age: ROUND}}}
  - {name: api-breaker, uris: [/api-breaker], plugins: {api-breaker: {break_response_code: 503, unhealthy: {failures: ROUND}}}}
  - {name: auth-request, uris: [/auth-request], plugins: {auth-request: {uri: "http://127.0.0.1:$c/ROUND"}}}
  - {name: authz-keycloak, uris: [/authz-keycloak], plugins: {authz-keycloak: {token_endpoint: "http://127.0.0.1:$b/", timeout: 10000, client_id: shopROUND, permissions: [orders]}}}
  - {name: basic-auth, uris: [/basic-auth], plugins: {basic-auth: {hide_credentials: FLIP}}}
  - {name: brotli, uris: [/brotli], plugins: {brotli: {types: "*", _meta: {disable: FLIP}}}}
  - {name: client-cert-auth, uris: [/client-cert-auth], plugins: {client-cert-auth: {subject_regex: CN=ROUND}}}
  - {name: client-control, uris: [/client-control], plugins: {client-control: {max_body_size: ROUND000}}}
  - {name: consumer-restriction, uris: [/consumer-restriction], plugins: {consumer-restriction: {whitelist: [steady, new-ROUND]}, key-auth: {}}}
  - {name: cors, uris: [/cors], plugins: {cors: {max_age: ROUND}}}
  - {name: csrf, uris: [/csrf], plugins: {csrf: {key: key-ROUND}}}
  - {name: degraphql, uris: [/degraphql], plugins: {degraphql: {query: "{ itemROUND }"}}}
  - {name: elasticsearch-logger, uris: [/elasticsearch-logger], plugins: {elasticsearch-logger: {endpoint_addrs: ["http://127.0.0.1:$c"], field: {index: iROUND}}}}
  - {name: fault-injection, uris: [/fault-injection], plugins: {fault-injection: {delay: {duration: 0.001ROUND}}}}
  - {name: file-logger, uris: [/file-logger], plugins: {file-logger: {path: a.log, _meta: {filter: [[arg_a, "~=", aROUND]]}}}}
  - {name: forward-auth, uris: [/forward-auth], plugins: {forward-auth: {uri: "http://127.0.0.1:$c/ROUND", timeout: 10000}}}
  - {name: gzip, uris: [/gzip], plugins: {gzip: {types: "*", _meta: {disable: FLIP}}}}
  - {name: hmac-auth, uris: [/hmac-auth], plugins: {hmac-auth: {clock_skew: ROUND, anonymous_consumer: steady}}}
  - {name: htpasswd-auth, uris: [/htpasswd-auth], plugins: {htpasswd-auth: {realm: rROUND, users: [{username: ann, hash: "$$apr1$$saltsalt$$xx013OFx2cRtDjpNeiZXf."}]}}}
  - {name: http-logger, uris: [/http-logger], plugins: {http-logger: {uri: "http://127.0.0.1:$c/ROUND"}}}
  - {name: ip-restriction, uris: [/ip-restriction], plugins: {ip-restriction: {blacklist: ["2001:db8::ROUND"]}}}
  - {name: jwt-auth, uris: [/jwt-auth], plugins: {jwt-auth: {hide_credentials: FLIP}}}
  - {name: kafka-logger, uris: [/kafka-logger], plugins: {kafka-logger: {brokers: [{host: 127.0.0.1, port: $store(kafka)}], kafka_topic: requests, key: kROUND}}}
  - {name: key-auth, uris: [/key-auth], plugins: {key-auth: {hide_credentials: FLIP}}}
  - {name: limit-conn, uris: [/limit-conn], plugins: {limit-conn: {conn: ROUND000, burst: 0, default_conn_delay: 1, key: server_addr}}}
  - {name: limit-count, uris: [/limit-count], plugins: {limit-count: {count: ROUND00000, time_window: 1}}}
  - {name: limit-req, uris: [/limit-req], plugins: {limit-req: {rate: ROUND000, burst: 1000, nodelay: true, key: remote_addr}}}
  - {name: loki-logger, uris: [/loki-logger], plugins: {loki-logger: {endpoint_addrs: ["http://127.0.0.1:$c"], tenant_id: tROUND}}}
  - {name: mocking, uris: [/mocking], plugins: {mocking: {response_example: "ROUND"}}}
  - {name: multi-auth, uris: [/multi-auth], plugins: {multi-auth: {auth_plugins: [{key-auth: {hide_credentials: FLIP}}, {basic-auth: {}}]}}}
  - {name: opa, uris: [/opa], plugins: {opa: {host: "http://127.0.0.1:$c", policy: pROUND, timeout: 10000}}}
  - {name: openid-connect, uris: [/openid-connect], plugins: {openid-connect: {discovery: "http://127.0.0.1:$idp/realms/test/.well-known/openid-configuration", bearer_only: true, use_jwks: true, claim_validator: {audience: {match_with_client_id: false}}, set_userinfo_header: FLIP}}}
  - {name: opentelemetry, uris: [/opentelemetry], plugins: {opentelemetry: {sampler: {name: trace_id_ratio, options: {fraction: 0.ROUND1}}}}}
  - {name: otlp-logger, uris: [/otlp-logger], plugins: {otlp-logger: {uri: "http://127.0.0.1:$c/ROUND"}}}
  - {name: prometheus, uris: [/prometheus], plugins: {prometheus: {_meta: {disable: FLIP}}}}
  - {name: proxy-buffering, uris: [/proxy-buffering], plugins: {proxy-buffering: {_meta: {disable: FLIP}}}}
  - {name: proxy-cache, uris: [/proxy-cache], plugins: {proxy-cache: {cache_strategy: memory, cache_ttl: ROUND}}}
  - {name: proxy-control, uris: [/proxy-control], plugins: {proxy-control: {request_buffering: false, _meta: {disable: FLIP}}}}
  - {name: proxy-mirror, uris: [/proxy-mirror], plugins: {proxy-mirror: {host: "http://127.0.0.1:NODE"}}}
  - {name: proxy-rewrite, uris: [/proxy-rewrite], plugins: {proxy-rewrite: {uri: /ROUND}}}
  - {name: real-ip, uris: [/real-ip], plugins: {real-ip: {source: http_x_ROUND, trusted_addresses: [0.0.0.0/0, '::/0']}}}
  - {name: redirect, uris: [/redirect], plugins: {redirect: {uri: /ROUND}}}
  - {name: referer-restriction, uris: [/referer-restriction], plugins: {referer-restriction: {blacklist: [rROUND.test], bypass_missing: true}}}
  - {name: request-id, uris: [/request-id], plugins: {request-id: {header_name: X-Id-ROUND}}}
  - {name: request-validation, uris: [/request-validation], plugins: {request-validation: {header_schema: {maxProperties: ROUND00}}}}
  - {name: response-rewrite, uris: [/response-rewrite], plugins: {response-rewrite: {body: "ROUND"}}}
  - {name: serverless-post-function, uris: [/serverless-post-function], plugins: {serverless-post-function: {phase: log, functions: ['return function() ngx.ctx.round = ROUND end']}}}
  - {name: serverless-pre-function, uris: [/serverless-pre-function], plugins: {serverless-pre-function: {round: ROUND, functions: ['return function(conf) assert(conf.round == ROUND) end']}}}
  - {name: syslog, uris: [/syslog], plugins: {syslog: {host: 127.0.0.1, port: $store(tcp), batch_max_size: ROUND}}}
  - {name: tcp-logger, uris: [/tcp-logger], plugins: {tcp-logger: {host: 127.0.0.1, port: $store(tcp), batch_max_size: ROUND}}}
  - {name: traffic-split, uris: [/traffic-split], plugins: {traffic-split: {rules: [{weighted_upstreams: [{upstream: {nodes: [{host: 127.0.0.1, port: NODE}]}, weight: ROUND}, {weight: 9}]}]}}}
  - {name: ua-restriction, uris: [/ua-restriction], plugins: {ua-restriction: {denylist: [robot-ROUND]}}}
  - {name: udp-logger, uris: [/udp-logger], plugins: {udp-logger: {host: 127.0.0.1, port: $store(udp), batch_max_size: ROUND}}}
  - {name: uri-blocker, uris: [/uri-blocker], plugins: {uri-blocker: {block_rules: [blocked-ROUND]}}}
  - {name: zipkin, uris: [/zipkin], plugins: {zipkin: {endpoint: "http://127.0.0.1:$c/ROUND", sample_ratio: 1}}}
