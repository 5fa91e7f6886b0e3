# The image built from the Dockerfile, in a registry that the cluster can pull from. Required.
image: ""
imagePullSecrets: []
clusterDomain: cluster.local

# Let cert-manager create the cluster's CA instead of the chart's job. Cannot be changed after
# installation.
certManager:
  enabled: false
  # The issuer that signs it, such as {kind: ClusterIssuer, name: root}. Default: self-signed.
  issuerRef: {}

server:
  replicas: 3
  storage: 8Gi
  storageClassName: ""
  resources:
    requests: {cpu: 250m, memory: 512Mi}
  # Additional server settings from docs/settings.md, such as {log_level: debug}.
  settings: {}
  # Additional names (SANs) for the servers' certificates.
  hosts: []
  # The content of oidc_file, for `muster login`.
  oidc: {}
  # Additional pod spec fields, such as nodeSelector and tolerations.
  pod: {}

# Groups by id, each with its overrides of groupDefaults. `default: null` removes this one.
groups:
  default:
    ingressClass: muster

groupDefaults:
  # The name of the group's IngressClass and GatewayClass. Without one the group has no controller,
  # and you configure it with `muster apply`. A group cannot switch between the two modes.
  ingressClass: ""
  kind: Deployment # or DaemonSet
  replicas: 2
  image: envoyproxy/envoy
  imageTag: v1.40.0
  # The group's feature level (docs/upgrade.md). Raise it in a second `helm upgrade`, after all pods run
  # the new image. With 0, an existing group keeps its level and a new one gets the default.
  level: 0
  # Envoy's worker threads.
  concurrency: 2
  resources:
    requests: {cpu: 250m, memory: 256Mi}
  pod: {}
  service:
    type: LoadBalancer
    annotations: {}
    externalTrafficPolicy: Local # preserves client IP addresses

controller:
  replicas: 2
  resources:
    requests: {cpu: 100m, memory: 128Mi}
  pod: {}
