# For the tests: the other side of each condition in the templates.
image: muster
certManager: {enabled: true}
server:
  storageClassName: fast
  hosts: [muster.example.org]
  settings: {log_level: debug, min_free_bytes: 100000000}
  oidc: {issuer: "http://127.0.0.1:5556", client_id: muster, roles: [{members_of: [ops], role: admin, all_groups: true}]}
  pod: {nodeSelector: {disk: ssd}}
groups:
  default: null
  nodes: {kind: DaemonSet, ingressClass: nodes}
  files: {replicas: 1, imageTag: v1.37.0, service: {type: ClusterIP}}
