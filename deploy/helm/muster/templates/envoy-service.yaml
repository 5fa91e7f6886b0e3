{{- range $id, $g := include "muster.groups" . | fromYaml }}
{{- $it := list $ (print "envoy-" $id) }}
{{- $service := $g.service }}
{{- $installation := dict "muster/installation" (include "muster.installation" (list $ $id)) }}
{{- if and $service.nodePorts (eq $service.type "ClusterIP") }}
{{- fail (printf "groups.%s.service.nodePorts needs the type NodePort or LoadBalancer" $id) }}
{{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $.Release.Name }}-envoy-{{ $id }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{ merge (include "muster.labels" $it | fromYaml) $installation ($service.labels | default dict) | toJson }}
  annotations: {{ toJson $service.annotations }}
spec:
  type: {{ $service.type }}
  {{- if ne $service.type "ClusterIP" }}
  externalTrafficPolicy: {{ $service.externalTrafficPolicy }}
  {{- end }}
  {{- range $field := list "loadBalancerSourceRanges" "loadBalancerIP" "loadBalancerClass" }}
  {{- with get $service $field }}
  {{- if ne $service.type "LoadBalancer" }}
  {{- fail (printf "groups.%s.service.%s has no effect on the type %s: use LoadBalancer, or set it to an empty value" $id $field $service.type) }}
  {{- end }}
  {{ $field }}: {{ toJson . }}
  {{- end }}
  {{- end }}
  {{- with $service.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  selector: {{ include "muster.labels" $it }}
  ports:
    {{- range $name, $port := dict "http" 80 "https" 443 }}
    - {name: {{ $name }}, port: {{ $port }}, targetPort: {{ $name }}{{ with get ($service.nodePorts | default dict) $name }}, nodePort: {{ . }}{{ end }}}
    {{- end }}
    {{- range $service.streamPorts }}
    {{- if or (has (toString .) (concat (list "80" "443") (include "muster.ports" $g | fromYaml | values | toStrings))) (and (ge (int .) 10000) (lt (int .) 30000)) }}
    {{- fail (printf "groups.%s.service.streamPorts cannot have %v: the pods need it for HTTP, metrics or Gateways" $id .) }}
    {{- end }}
    - {name: stream-{{ . }}, port: {{ . }}}
    {{- end }}
{{- end }}
