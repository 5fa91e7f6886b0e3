{{- range $id, $g := include "muster.groups" . | fromYaml }}
{{- if $g.ingressClass }}
{{- $it := list $ (print "ingress-" $id) }}
{{- $name := print $.Release.Name "-ingress-" $id }}
{{- $envoys := print $.Release.Name "-envoy-" $id }}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: {{ quote $g.ingressClass }}, labels: {{ include "muster.labels" $it }}}
spec: {controller: github.com/musterhq/muster/{{ $id }}}
{{- if $.Capabilities.APIVersions.Has "gateway.networking.k8s.io/v1/GatewayClass" }}
---
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {name: {{ quote $g.ingressClass }}, labels: {{ include "muster.labels" $it }}}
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
  - {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [muster-ingress-{{ $id }}], verbs: [get, update]}
  - {apiGroups: [apps], resources: [{{ lower $g.kind }}s], resourceNames: [{{ $envoys }}], verbs: [get, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: {{ $name }}, labels: {{ include "muster.labels" $it }}}
rules:
  - {apiGroups: [""], resources: [namespaces, services, secrets, configmaps], verbs: [list, watch]}
  - {apiGroups: [""], resources: [events], verbs: [create]}
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
  - {apiGroups: [networking.k8s.io], resources: [ingressclasses, ingresses], verbs: [list, watch]}
  - {apiGroups: [networking.k8s.io], resources: [ingresses/status], verbs: [patch]}
  - apiGroups: [gateway.networking.k8s.io]
    resources: [gatewayclasses, gateways, listenersets, httproutes, grpcroutes, tlsroutes, tcproutes, referencegrants, backendtlspolicies]
    verbs: [list, watch]
  - apiGroups: [gateway.networking.k8s.io]
    resources: [gatewayclasses/status, gateways/status, listenersets/status, httproutes/status, grpcroutes/status, tlsroutes/status, tcproutes/status, backendtlspolicies/status]
    verbs: [patch]
  - apiGroups: [apisix.apache.org]
    resources: [apisixroutes, apisixtlses, apisixconsumers, apisixpluginconfigs, apisixglobalrules, apisixupstreams, pluginconfigs]
    verbs: [list, watch]
  - apiGroups: [apisix.apache.org]
    resources: [apisixroutes/status, apisixtlses/status, apisixconsumers/status, apisixpluginconfigs/status, apisixglobalrules/status]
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
      labels: {{ include "muster.labels" $it }}
    spec:
      {{- include "muster.pod" (append $it $.Values.controller.pod) | nindent 6 }}
      serviceAccountName: {{ $name }}
      containers:
        - name: controller
          {{ include "muster.image" $ }}
          {{ include "muster.restricted" $ }}
          args:
            - ingress
            - --group={{ $id }}
            - --addr={{ $.Release.Name }}-admin.{{ include "muster.domain" $ }}:7443
            - --ca-file=/authority/ca.pem
            - --api-key-file=/group/api-key
            - --service={{ $envoys }}
            - --workload={{ lower $g.kind }}/{{ $envoys }}
            - --status-addr=:7086
            - --log-format=json
          livenessProbe: {httpGet: {path: /healthz, port: 7086}, timeoutSeconds: 5}
          readinessProbe: {httpGet: {path: /readyz, port: 7086}, periodSeconds: 2}
          resources: {{ toJson $.Values.controller.resources }}
          volumeMounts: [{name: authority, mountPath: /authority}, {name: group, mountPath: /group}]
      volumes:
        - name: authority
          secret: {secretName: {{ $.Release.Name }}-authority, items: [{key: tls.crt, path: ca.pem}]}
        - name: group # the pod waits until the job has registered the key
          secret: {secretName: {{ $.Release.Name }}-group-{{ $id }}, items: [{key: api-key, path: api-key}, {key: registered, path: registered}]}
{{- end }}
{{- end }}
