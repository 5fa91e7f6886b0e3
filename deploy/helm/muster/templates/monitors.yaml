{{- $monitor := (.Values.metrics).podMonitor | default dict }}
{{- if $monitor.enabled }}
{{- /* The label muster tells the alerts what a target is, even if it never responds. */}}
{{- $as := dict }}
{{- range list "server" "agent" "envoy" "gateway" }}
{{- $_ := set $as . (dict "action" "replace" "targetLabel" "muster" "replacement" .) }}
{{- end }}
{{- /* Servers serve their metrics on the admin port, to a key that the job creates. */}}
{{- $secret := print .Release.Name "-metrics" }}
{{- $endpoints := dict "server" (list (dict "port" "admin" "scheme" "https" "relabelings" (list $as.server)
  "authorization" (dict "credentials" (dict "name" $secret "key" "api-key"))
  "tlsConfig" (dict "serverName" (print .Release.Name "-admin") "ca" (dict "secret" (dict "name" $secret "key" "ca.crt"))))) }}
{{- /* Without its own label, Envoy's target would have the same series `up` as the agent's. */}}
{{- $envoy := dict "port" "metrics" "path" "/stats/prometheus" "relabelings" (list (dict "action" "replace" "targetLabel" "endpoint" "replacement" "envoy") $as.envoy) }}
{{- range $id, $g := include "muster.groups" . | fromYaml }}
{{- $_ := set $endpoints (print "envoy-" $id) (append (ternary list (list $envoy) $g.gateways) (dict "port" "metrics" "relabelings" (list (ternary $as.gateway $as.agent $g.gateways)))) }}
{{- if $g.ingressClass }}
{{- $_ := set $endpoints (print "ingress-" $id) (list (dict "port" "metrics")) }}
{{- end }}
{{- end }}
{{- range $component, $list := $endpoints }}
{{- $it := list $ $component }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $.Release.Name }}-{{ $component }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{ merge (include "muster.labels" $it | fromYaml) ($monitor.labels | default dict) | toJson }}
spec:
  selector: {matchLabels: {{ include "muster.labels" $it }}}
  podMetricsEndpoints:
    {{- range $list }}
    {{- if $monitor.interval }}
    {{- $_ := set . "interval" $monitor.interval }}
    {{- end }}
    - {{ toJson . }}
    {{- end }}
{{- end }}
{{- end }}
