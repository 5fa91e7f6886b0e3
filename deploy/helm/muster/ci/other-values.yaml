# For the tests: the other side of each condition in the templates.
image: muster
certManager: {enabled: true}
server:
  storageClassName: fast
  hosts: [muster.example.org]
  settings: {log_level: debug, min_free_bytes: 100000000}
  oidc: {issuer: "http://127.0.0.1:5556", client_id: muster, roles: [{members_of: [ops], role: admin, all_groups: true}]}
  pod: {nodeSelector: {disk: ssd}}
  podAnnotations: {example.org/of: server}
controller:
  podLabels: {team: edge}
setup:
  podAnnotations: {sidecar.istio.io/inject: "false"}
metrics:
  annotations: true
  podMonitor: {enabled: true, labels: {release: prometheus}, interval: 15s}
networkPolicy:
  enabled: true
  metricsFrom: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}]
groups:
  default: null
  nodes: {dataPlane: envoy, kind: DaemonSet, ingressClass: nodes, gatewayClass: false, pod: {hostNetwork: true}}
  files: {replicas: 1, imageTag: v1.38.3, hostPorts: {http: 8080}, service: {type: ClusterIP}, registries: {secret: consul, variablesSecret: nacos}}
  go: {dataPlane: gateway, ingressClass: go, gatewayClass: false, ports: {metrics: 9903}}
  cloud:
    ingressClass: cloud
    defaultIngressClass: true
    gatewayClass: true
    defaultCertificate: wildcard
    trustedProxies: {addresses: [10.0.0.0/8, "fd00::/8"], hops: 2}
    proxyProtocol: true
    maxHeapMB: 4096
    maxConnections: 1000000
    autoscaling: {enabled: true, maxReplicas: 20, behavior: {scaleDown: {stabilizationWindowSeconds: 600}}}
    ports: {http: 8080}
    podAnnotations: {example.org/of: envoy}
    service:
      annotations: {example.org/of: service}
      labels: {team: edge}
      loadBalancerSourceRanges: [192.0.2.0/24]
      loadBalancerIP: 192.0.2.1
      loadBalancerClass: example.org/balancer
      nodePorts: {http: 30080, https: 30443}
      streamPorts: [3306]
      ipFamilyPolicy: PreferDualStack
