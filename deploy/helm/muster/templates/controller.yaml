{{- $defaultClass := "" }}
{{- $classes := dict }}
{{- range $id, $g := include "muster.groups" . | fromYaml }}
{{- $proxies := $g.trustedProxies | default dict }}
{{- if not $g.ingressClass }}
{{- if or $g.defaultIngressClass $g.defaultCertificate $proxies.addresses $g.proxyProtocol (hasKey (get $.Values.groups $id) "keepEscapedSlashes") }}
{{- fail (printf "groups.%s has no ingressClass, so defaultIngressClass, defaultCertificate, trustedProxies, proxyProtocol and keepEscapedSlashes do not apply: unset them for this group, and use muster apply" $id) }}
{{- end }}
{{- else }}
{{- if and $g.proxyProtocol (not $proxies.addresses) }}
{{- fail (printf "groups.%s has proxyProtocol, so list its load balancers in trustedProxies.addresses: any peer could claim any address" $id) }}
{{- end }}
{{- if and $g.defaultIngressClass $defaultClass }}
{{- fail (printf "groups.%s and groups.%s both set defaultIngressClass: a cluster has one default class" $defaultClass $id) }}
{{- else if $g.defaultIngressClass }}
{{- $defaultClass = $id }}
{{- end }}
{{- with get $classes $g.ingressClass }}
{{- fail (printf "groups.%s and groups.%s both have the ingressClass %s: a class has one controller" . $id $g.ingressClass) }}
{{- end }}
{{- $_ := set $classes $g.ingressClass $id }}
{{- if or (and $proxies.hops $proxies.header) (and (or $proxies.hops $proxies.header) (not $proxies.addresses)) }}
{{- fail (printf "groups.%s.trustedProxies needs addresses, and at most one of hops and header" $id) }}
{{- end }}
{{- $it := list $ (print "ingress-" $id) }}
{{- $name := print $.Release.Name "-ingress-" $id }}
{{- $installation := include "muster.installation" (list $ $id) }}
{{- $classLabels := set (include "muster.labels" $it | fromYaml) "muster/installation" $installation | toJson }}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata:
  name: {{ quote $g.ingressClass }}
  labels: {{ $classLabels }}
  {{- if $g.defaultIngressClass }}
  annotations: {ingressclass.kubernetes.io/is-default-class: "true"}
  {{- end }}
spec: {controller: github.com/musterhq/muster/{{ $id }}}
{{- if kindIs "bool" $g.gatewayClass | ternary $g.gatewayClass ($.Capabilities.APIVersions.Has "gateway.networking.k8s.io/v1/GatewayClass") }}
---
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {name: {{ quote $g.ingressClass }}, labels: {{ $classLabels }}}
spec: {controllerName: github.com/musterhq/muster/{{ $id }}}
{{- end }}
---
{{ include "muster.account" $it }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ include "muster.metadata" $it }}
rules:
  - {apiGroups: [""], resources: [services], verbs: [create, patch, delete]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create]}
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [muster-ingress-{{ $id }}, muster-ingress-{{ $id }}.{{ $installation }}]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: {{ $name }}, labels: {{ include "muster.labels" $it }}}
rules:
  - {apiGroups: [""], resources: [namespaces, services, secrets, configmaps], verbs: [list, watch]}
  - {apiGroups: [""], resources: [events], verbs: [create]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [muster-ingress-{{ $id }}], verbs: [list]}
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
  - {apiGroups: [networking.k8s.io], resources: [ingressclasses, ingresses], verbs: [list, watch]}
  - {apiGroups: [networking.k8s.io], resources: [ingresses/status], verbs: [patch]}
  - {apiGroups: [configuration.konghq.com], resources: [kongclusterplugins], verbs: [list, watch]}
  - {apiGroups: [gateway.envoyproxy.io], resources: [securitypolicies, clienttrafficpolicies, envoyextensionpolicies], verbs: [list, watch]}
  - {apiGroups: [gateway.kgateway.dev], resources: [trafficpolicies], verbs: [list, watch]}
  - {apiGroups: [kuadrant.io], resources: [authpolicies], verbs: [list, watch]}
  - {apiGroups: [security.istio.io], resources: [authorizationpolicies], verbs: [list, watch]}
  - apiGroups: [gateway.networking.k8s.io]
    resources: [gatewayclasses, gateways, listenersets, httproutes, grpcroutes, tlsroutes, tcproutes, referencegrants, backendtlspolicies]
    verbs: [list, watch]
  - apiGroups: [gateway.networking.k8s.io]
    resources: [gatewayclasses/status, gateways/status, listenersets/status, httproutes/status, grpcroutes/status, tlsroutes/status, tcproutes/status, backendtlspolicies/status]
    verbs: [patch]
  - apiGroups: [apisix.apache.org]
    resources: [apisixroutes, apisixtlses, apisixconsumers, apisixpluginconfigs, apisixglobalrules, apisixupstreams, pluginconfigs,
      consumers, gatewayproxies, backendtrafficpolicies, httproutepolicies, l4routepolicies]
    verbs: [list, watch]
  - apiGroups: [apisix.apache.org]
    resources: [apisixroutes/status, apisixtlses/status, apisixconsumers/status, apisixpluginconfigs/status, apisixglobalrules/status,
      consumers/status, backendtrafficpolicies/status, httproutepolicies/status]
    verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: {{ $name }}, labels: {{ include "muster.labels" $it }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote $.Release.Namespace }}}]
---
apiVersion: apps/v1
kind: Deployment
{{ include "muster.metadata" $it }}
spec:
  replicas: {{ $.Values.controller.replicas }}
  selector: {matchLabels: {{ include "muster.labels" $it }}}
  template:
    metadata:
      {{- $scrape := include "muster.scrape" (list $ 7086 "/metrics") | fromYaml }}
      {{- include "muster.podMetadata" (concat $it (list $.Values.controller $scrape)) | nindent 6 }}
    spec:
      {{- include "muster.pod" (append $it $.Values.controller.pod) | nindent 6 }}
      serviceAccountName: {{ $name }}
      containers:
        - name: controller
          {{ include "muster.image" $ }}
          {{ include "muster.restricted" list }}
          args:
            - ingress
            - --group={{ $id }}
            - --installation={{ $installation }}
            - --addr={{ $.Release.Name }}-admin.{{ include "muster.domain" $ }}:7443
            - --ca-file=/authority/ca.pem
            - --api-key-file=/group/api-key
            - --service={{ $.Release.Name }}-envoy-{{ $id }}
            {{- with $g.defaultCertificate }}
            - --default-certificate={{ contains "/" . | ternary . (print $.Release.Namespace "/" .) }}
            {{- end }}
            # Set even when off, so that a rollback removes the setting.
            - {{ print "--trusted-proxies=" (join "," $proxies.addresses) | quote }}
            - --proxy-protocol={{ not (empty $g.proxyProtocol) }}
            - --keep-escaped-slashes={{ ne (toString $g.keepEscapedSlashes) "false" }}
            {{- with $proxies.hops }}
            - --trusted-proxy-hops={{ . }}
            {{- end }}
            {{- with $proxies.header }}
            - {{ print "--trusted-proxy-header=" . | quote }}
            {{- end }}
            - --status-addr=:7086
            - --log-format=json
          env: [{{ include "muster.afterServers" (list $ $id) }}]
          ports: [{name: metrics, containerPort: 7086}]
          livenessProbe: {httpGet: {path: /healthz, port: 7086}, timeoutSeconds: 5}
          readinessProbe: {httpGet: {path: /readyz, port: 7086}, periodSeconds: 2, timeoutSeconds: 5}
          resources: {{ toJson $.Values.controller.resources }}
          volumeMounts: [{name: authority, mountPath: /authority}, {name: group, mountPath: /group}]
      volumes:
        - name: authority
          secret: {secretName: {{ $.Release.Name }}-authority, items: [{key: tls.crt, path: ca.pem}]}
        - name: group # the pod waits until the job has registered the key
          secret: {secretName: {{ $.Release.Name }}-group-{{ $id }}, items: [{key: api-key, path: api-key}, {key: registered, path: registered}]}
{{- end }}
{{- end }}
