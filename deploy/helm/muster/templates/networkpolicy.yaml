{{/* The start of a component's policy, up to its rules. Takes the root and the component. */}}
{{- define "muster.policy" -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "muster.metadata" . }}
spec:
  podSelector: {matchLabels: {{ include "muster.labels" . }}}
  policyTypes: [Ingress]
{{- end }}

{{- if (.Values.networkPolicy).enabled }}
{{- /* A rule with an empty `from` would admit everybody. */}}
{{- $scrapers := .Values.networkPolicy.metricsFrom }}
{{ include "muster.policy" (list . "server") }}
  ingress:
    - ports: [{port: 7443}, {port: 7943}] # they authenticate their clients, which may be on the host network
    - {ports: [{port: 7100}], from: [{podSelector: {matchLabels: {{ include "muster.labels" (list . "server") }}}}]}
{{- range $id, $g := include "muster.groups" . | fromYaml }}
{{- $metrics := int (include "muster.ports" $g | fromYaml).metrics }}
---
{{ include "muster.policy" (list $ (print "envoy-" $id)) }}
  ingress:
    # Gateways and listeners can have any other port.
    - ports: [{port: 1, endPort: {{ sub $metrics 1 }}}, {port: {{ add1 $metrics }}, endPort: 65535}, {protocol: UDP}]
    {{- with $scrapers }}
    - {ports: [{port: {{ $metrics }}}], from: {{ toJson . }}}
    {{- end }}
{{- if $g.ingressClass }}
---
{{ include "muster.policy" (list $ (print "ingress-" $id)) }}
  {{- with $scrapers }}
  ingress: [{ports: [{port: 7086}], from: {{ toJson . }}}]
  {{- end }}
{{- end }}
{{- end }}
{{- end }}
