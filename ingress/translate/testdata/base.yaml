# What every case has.
- {kind: GatewayClass, metadata: {name: muster}, spec: {controllerName: example.com/muster}}
- {kind: IngressClass, metadata: {name: muster}, spec: {controller: example.com/muster}}
- {kind: Service, metadata: {namespace: muster, name: envoy}, spec: {type: LoadBalancer, selector: {app: envoy}}}
- {kind: Service, metadata: {namespace: shop, name: orders}, spec: {clusterIP: 10.96.0.5, ports: [{name: http, port: 80}]}}
- kind: EndpointSlice
  metadata: {namespace: shop, name: orders, labels: {kubernetes.io/service-name: orders}}
  addressType: IPv4
  ports: [{name: http, port: 8080}]
  endpoints:
    - {addresses: [10.0.0.1], conditions: {ready: true}}
    - {addresses: [10.0.0.2]}
    - {addresses: [10.0.0.3], conditions: {ready: false, serving: false}}
    - {addresses: [10.0.0.4], conditions: {ready: false, serving: true, terminating: true}}
- {kind: Service, metadata: {namespace: shop, name: leaving}, spec: {ports: [{port: 80}]}}
- kind: EndpointSlice
  metadata: {namespace: shop, name: leaving, labels: {kubernetes.io/service-name: leaving}}
  addressType: IPv4
  ports: [{port: 8080}]
  endpoints:
    - {addresses: [10.0.1.1], conditions: {ready: false, serving: true, terminating: true}}
    - {addresses: [10.0.1.2], conditions: {ready: false, serving: false, terminating: true}}
- {kind: Secret, metadata: {namespace: shop, name: tls}, data: {tls.crt: $cert, tls.key: $key, ca.crt: $cert}}
