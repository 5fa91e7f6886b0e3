#!/usr/bin/env bash
# Lints the Helm chart, and checks what it renders and which values it refuses. Needs helm, but no cluster.
# Usage: scripts/chart.sh COMMIT, that of the previous release, whose values must still work.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

chart=deploy/helm/muster
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
failed=0

fail() {
  echo "chart: $*" >&2
  failed=1
}

template() { helm template muster "$chart" --namespace edge --set image=muster "$@"; }

# render ARG...: renders the chart for has and lacks.
render() {
  rendered="$*"
  template "$@" >"$work/out"
}

has() { for text; do grep -qF -- "$text" "$work/out" || fail "with '$rendered', the output lacks $text"; done; }
lacks() { for text; do ! grep -qF -- "$text" "$work/out" || fail "with '$rendered', the output has $text"; done; }

# refuses VALUES TEXT: the error must contain TEXT.
refuses() {
  if template --set "$1" >/dev/null 2>"$work/err"; then
    fail "$1 is accepted"
  elif ! grep -qF -- "$2" "$work/err"; then
    fail "the error for $1 lacks $2: $(<"$work/err")"
  fi
}

other=--values=$chart/ci/other-values.yaml
for values in --set=image=muster "$other"; do
  helm lint --quiet --strict "$chart" "$values"
  cmp <(template "$values") <(template "$values") || fail "with $values, two renderings differ"
done
! grep -rnE '\{\{.*\b(lookup|rand[A-Z][A-Za-z]*|uuidv4|now|gen[A-Z][A-Za-z]*|Release\.(Revision|Is[A-Za-z]*))\b' "$chart/templates" |
  grep -vF 'workload := lookup "apps/v1"' ||
  fail "the templates depend on more than the values"

render --set groupDefaults.dataPlane=envoy
has 'image: "envoyproxy/envoy:v1.40.2"'
lacks 'name: gateway'
render --set groups.default.imageTag=v1.38.3
has envoy:v1.38.3
render
lacks envoyproxy/
has 'name: gateway' --require-revision 'path: /livez' '"--trusted-proxies="' --proxy-protocol=false
lacks --workload GatewayClass is-default-class PodMonitor NetworkPolicy prometheus.io NET_BIND_SERVICE helm.sh/hook --max-heap --max-connections registries envFrom
has --installation=edge.muster.default '"muster/installation":"edge.muster.default"' --keep-escaped-slashes=true
render --namespace a-namespace-with-a-name-that-leaves-no-room-for-the-release --set groups.default.keepEscapedSlashes=false
has --keep-escaped-slashes=false
grep -qE -- '--installation=[a-z0-9-]{63}$' "$work/out" || fail "the name of an installation does not fit a label"
render --api-versions gateway.networking.k8s.io/v1/GatewayClass
has 'kind: GatewayClass'
render --api-versions gateway.networking.k8s.io/v1/GatewayClass --set groups.default.gatewayClass=false
lacks 'kind: GatewayClass'
render "$other"
has 'loadBalancerSourceRanges: ["192.0.2.0/24"]' 'loadBalancerIP: "192.0.2.1"' 'loadBalancerClass: "example.org/balancer"' \
  'nodePort: 30080' 'nodePort: 30443' 'hostPort: 8080' --http-addr=:8080 'ipFamilyPolicy: PreferDualStack' \
  '"example.org/of":"service"' '"example.org/of":"envoy"' '"example.org/of":"server"' '"team":"edge"' sidecar.istio.io/inject \
  'kind: GatewayClass' is-default-class --default-certificate=edge/wildcard --trusted-proxies=10.0.0.0/8,fd00::/8 \
  --trusted-proxy-hops=2 --proxy-protocol=true 'maxReplicas: 20' stabilizationWindowSeconds \
  '"prometheus.io/port":"9902"' '"prometheus.io/port":"7086"' '"serverName":"muster-admin"' '"interval":"15s"' 'endPort: 9901'
has --max-heap=4096 --max-connections=1000000 'name: stream-3306' '"prometheus.io/path":"/metrics","prometheus.io/port":"9903"'
render --set groupDefaults.dataPlane=gateway,metrics.annotations=true,metrics.podMonitor.enabled=true \
  --set groupDefaults.ports.https=8443,groupDefaults.concurrency=4,groupDefaults.drainSeconds=100,groupDefaults.metricsMaxSeries=9 \
  --set groups.default.autoscaling.enabled=true,groups.nodes.kind=DaemonSet,groups.nodes.pod.hostNetwork=true
has 'name: gateway' --https-addr=:8443 'GOMAXPROCS, value: "4"' --drain-time=100s 'terminationGracePeriodSeconds: 140' --metrics-max-series=9 \
  --require-revision HorizontalPodAutoscaler NET_BIND_SERVICE
lacks envoyproxy/ v1.40.2 /agent /stats/prometheus --admin-port --concurrency
# A switch of the data plane must keep the Service and the selector, which cannot change.
kept() { template --show-only templates/envoy-service.yaml --show-only templates/envoy.yaml "$@" | sed '/^  template:/,$d'; }
cmp <(kept) <(kept --set groupDefaults.dataPlane=envoy) || fail "gateways change more than the pods"
render --show-only templates/envoy.yaml --set groups.default.autoscaling.enabled=true
has HorizontalPodAutoscaler
lacks ' replicas:'
render --set groups.default.pod.hostNetwork=true
has ClusterFirstWithHostNet NET_BIND_SERVICE 'runAsUser: 0' 'maxSurge: 0'
lacks sysctls
render --set groups.default.pod.hostNetwork=true,groups.default.ports.http=8080,groups.default.ports.https=8443
lacks sysctls NET_BIND_SERVICE 'runAsUser: 0'
render --show-only templates/networkpolicy.yaml --set networkPolicy.enabled=true
lacks 'port: 9902' 'port: 7086'
render --set groupDefaults.proxyProtocol=true,groups.default.proxyProtocol=false,global.anything=1,groups.default.imageTag=,groupDefaults.dataPlane=envoy
has --proxy-protocol=false envoy:v1.40.2
render --set groupDefaults.dataPlane=gateway,groupDefaults.maxHeapMB=512,groups.default.maxHeapMB=0 \
  --set groupDefaults.maxConnections=9,groups.default.maxConnections=auto
has --max-heap=0
lacks --max-connections
for plane in envoy gateway; do
  render --set "groups.site.dataPlane=$plane,groups.site.registries.secret=consul,groups.site.registries.variablesSecret=nacos"
  has --registries-file=/registries/registries.yaml 'mountPath: /registries, readOnly' 'secretName: "consul"' 'envFrom: [{secretRef: {name: "nacos"}}]'
done
render --set groups.default.ingressClass=
lacks --require-revision muster-ingress-default
render --set server.settings=null,server.hosts=null,server.pod=null
has log_format

for key in typo server.typo server.resources.typo controller.typo certManager.typo metrics.podMonitor.typo groupDefaults.typo \
  groups.default.typo groups.default.service.typo groups.default.service.nodePorts.typo groups.default.trustedProxies.typo \
  server.pod.typo controller.pod.typo groups.default.pod.typo certManager.issuerRef.typo 'imagePullSecrets[0].typo' \
  groups.default.autoscaling.behavior.scaleUp.typo 'networkPolicy.metricsFrom[0].namespaceSelector.typo'; do
  refuses "$key=1" typo
done
refuses groups.site.registries.typo=1 typo
refuses groups.default.registries.secret=consul 'follows no registry'
refuses groups.site.registries.variablesSecret=nacos 'needs registries.secret'
refuses groupDefaults.level=6 'groupDefaults.level is 6, and this release has no feature levels: raise it to 7'
refuses groups.files.level=8 'groups.files.level is 8'
cmp <(template) <(template --set groupDefaults.level=0,groups.default.level=7) || fail "the levels 0 and 7 have an effect"
refuses groups.default.kind=Pod kind
refuses groups.default.maxHeapMB=512Mi maxHeapMB
refuses groups.default.maxConnections=0 maxConnections
refuses groups.default.dataPlane=nginx dataPlane
refuses groupDefaults.dataPlane=gateway,groups.default.imageTag=v1.38.3 'is for Envoy'
refuses groupDefaults.imageTag= imageTag
refuses 'groups.default.pod.volumes[0].name=more' volumes
refuses 'groupDefaults.dataPlane=envoy,groups.default.pod.initContainers[0].name=more' 'has no effect'
refuses 'server.pod.initContainers[0].name=more' 'has no effect'
refuses groups.default.ports.http=9902 'different ports'
refuses 'groups.default.service.streamPorts={10001}' streamPorts
refuses 'groups.default.service.streamPorts={9902}' streamPorts
refuses groups.second.ingressClass=muster 'one controller'
refuses groups.UPPER.replicas=1 'lower-case letters'
refuses 'groupDefaults.service.type=NodePort,groupDefaults.service.loadBalancerSourceRanges={192.0.2.0/24}' 'has no effect'
refuses groupDefaults.service.type=ClusterIP,groupDefaults.service.nodePorts.http=30080 nodePorts
refuses groupDefaults.kind=DaemonSet,groupDefaults.autoscaling.enabled=true 'needs the kind Deployment'
refuses groupDefaults.pod.hostNetwork=true,groupDefaults.hostPorts.http=80 'set ports instead'
refuses groups.files.proxyProtocol=true 'has no ingressClass'
refuses groups.default.proxyProtocol=true 'list its load balancers'
refuses groups.default.trustedProxies.hops=2 'needs addresses'
refuses groupDefaults.defaultIngressClass=true,groups.second.ingressClass=second 'one default class'

# With --reuse-values, the released values.yaml replaces this chart's. It chooses Envoys, and normalizes slashes.
template --set groupDefaults.dataPlane=envoy,groupDefaults.keepEscapedSlashes=false >"$work/defaults"
cp -r "$chart" "$work/chart"
committed=$chart chart=$work/chart
previous=${1:?the commit of the previous release}
git show "$previous:$committed/ci/other-values.yaml" >"$work/previous.yaml"
git show "$previous:$committed/values.yaml" >"$chart/values.yaml"
cmp <(template --set groupDefaults.imageTag=v1.40.2) "$work/defaults" || fail "the values of $previous render differently from the defaults"
render --values "$work/previous.yaml"
has 'kind: DaemonSet'
render --set groupDefaults.autoscaling.enabled=true,metrics.podMonitor.enabled=true,networkPolicy.enabled=true,groups.go.dataPlane=gateway
has 'minReplicas: 2' PodMonitor NetworkPolicy 'name: gateway' 'name: envoy'
has '"replacement":"'{server,agent,gateway}'","targetLabel":"muster"'

((!failed)) || exit 1
echo "chart: it renders as expected"
