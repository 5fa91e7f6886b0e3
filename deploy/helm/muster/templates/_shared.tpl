{{/*
The templates must render the same without a cluster: no random values, and no lookup except that of
muster.runsEnvoy. `helm upgrade --reuse-values` ignores the defaults of a new chart, so values that
were added later may be absent.
*/}}

{{/* The labels that select the pods of a component. Takes the root and the component. */}}
{{- define "muster.labels" -}}
{app.kubernetes.io/name: muster, app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}, app.kubernetes.io/component: {{ last . }}}
{{- end }}

{{/* The metadata of the object RELEASE-COMPONENT. Takes the same. */}}
{{- define "muster.metadata" -}}
metadata:
  name: {{ (first .).Release.Name }}-{{ last . }}
  namespace: {{ (first .).Release.Namespace | quote }}
  labels: {{ include "muster.labels" . }}
{{- end }}

{{/* The name of a group's controller in the cluster, which fits a label. Takes the root and the group's id. */}}
{{- define "muster.installation" -}}
{{- $name := print (first .).Release.Namespace "." (first .).Release.Name "." (last .) -}}
{{ gt (len $name) 63 | ternary (print (trunc 55 $name) (sha256sum $name | trunc 8)) $name }}
{{- end }}

{{- define "muster.domain" -}}
{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* host:port of each server, separated by commas. Takes the root and the port. */}}
{{- define "muster.servers" -}}
{{- $root := first . }}
{{- range $i := until (int $root.Values.server.replicas) }}
{{- if $i }},{{ end }}{{ $root.Release.Name }}-server-{{ $i }}.{{ $root.Release.Name }}-server.{{ include "muster.domain" $root }}:{{ last $ }}
{{- end }}
{{- end }}

{{/* The groups with their defaults, as YAML. `gateways` is true for those without Envoy. */}}
{{- define "muster.groups" -}}
{{- include "muster.refuseLevel" (list "groupDefaults" .Values.groupDefaults) }}
{{- range $id, $own := .Values.groups }}
{{- if not (kindIs "invalid" $own) }}
{{- if or (not (regexMatch "^[a-z0-9]([a-z0-9-]*[a-z0-9])?$" $id)) (gt (len (print $.Release.Name $id)) 45) }}
{{- fail (printf "groups.%s: an id may contain lower-case letters, digits and -, and at most 45 characters together with the release name" $id) }}
{{- end }}
{{- include "muster.refuseLevel" (list (print "groups." $id) $own) }}
{{- $g := mergeOverwrite (deepCopy $.Values.groupDefaults) $own }}
{{- if not $g.dataPlane }}
{{- $envoy := or $own.image $own.imageTag (include "muster.runsEnvoy" (list $ $id)) }}
{{- $_ := set $g "dataPlane" (empty $envoy | ternary "gateway" "envoy") }}
{{- end }}
{{- $_ := set $g "gateways" (eq $g.dataPlane "gateway") }}
{{- range $key := list "image" "imageTag" }}
{{- if not (get $own $key) }}
{{- /* With --reuse-values, null does not remove a value, so an empty one stands for none. */}}
{{- $_ := set $g $key (get $.Values.groupDefaults $key) }}
{{- else if $g.gateways }}
{{- fail (printf "groups.%s.%s is for Envoy, and gateways run the release's image: remove it, or set it to an empty value" $id $key) }}
{{- end }}
{{- end }}
{{ quote $id }}: {{ toJson $g }}
{{- end }}
{{- end }}
{{- end }}

{{/* Not empty if a group's pods in the cluster run Envoy. Takes the root and the group's id. */}}
{{- define "muster.runsEnvoy" -}}
{{- $release := (first .).Release }}
{{- range $kind := list "Deployment" "DaemonSet" }}
{{- $workload := lookup "apps/v1" $kind $release.Namespace (print $release.Name "-envoy-" (last $)) }}
{{- range dig "spec" "template" "spec" "containers" list $workload }}
{{- if eq .name "envoy" }}true{{ end }}
{{- end }}
{{- end }}
{{- end }}

{{/* Ignores the levels 0 and 7, which --reuse-values brings from 0.7, and fails for others. Takes the path of a group's values, and these. */}}
{{- define "muster.refuseLevel" -}}
{{- if not (has (int (last .).level) (list 0 7)) }}
{{- fail (printf "%s.level is %v, and this release has no feature levels: raise it to 7 with the chart and image of 0.7, then remove the value" (first .) (last .).level) }}
{{- end }}
{{- end }}

{{/* The ports of a group's pods, as YAML. Takes the group. */}}
{{- define "muster.ports" -}}
{{ mergeOverwrite (dict "http" 80 "https" 443 "metrics" 9902) (.ports | default dict) | toYaml }}
{{- end }}

{{/* The metadata of pods. Takes the root, the component, its values, and the chart's annotations. */}}
{{- define "muster.podMetadata" -}}
{{- $own := index . 2 -}}
labels: {{ merge (include "muster.labels" (slice . 0 2) | fromYaml) ($own.podLabels | default dict) | toJson }}
{{- with merge (deepCopy ($own.podAnnotations | default dict)) (last .) }}
annotations: {{ toJson . }}
{{- end }}
{{- end }}

{{/* The annotations that make Prometheus scrape a pod, as YAML. Takes the root, the port and the path. */}}
{{- define "muster.scrape" -}}
{{- if ((first .).Values.metrics).annotations -}}
{prometheus.io/scrape: "true", prometheus.io/port: "{{ index . 1 }}", prometheus.io/path: {{ last . }}}
{{- end }}
{{- end }}

{{- define "muster.gate" -}}
{{ sha256sum .Values.image | trunc 12 }}
{{- end }}

{{/* A variable for which a container waits until the job has seen the servers upgraded. Takes the root and the group's id. */}}
{{- define "muster.afterServers" -}}
{name: SERVERS_UPGRADED, valueFrom: {secretKeyRef: {name: {{ (first .).Release.Name }}-group-{{ last . }}, key: upgraded-{{ include "muster.gate" (first .) }}}}}
{{- end }}

{{/* What the specs of all pods have. Takes the root, the component, and fields that go before these. */}}
{{- define "muster.pod" -}}
{{ mergeOverwrite (include "muster.podDefaults" (initial .) | fromYaml) (last .) | toYaml }}
{{- end }}

{{- define "muster.podDefaults" -}}
enableServiceLinks: false # their variables would begin with MUSTER_, like settings
imagePullSecrets: {{ toJson (first .).Values.imagePullSecrets }}
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch # else each start opens the files of keys to the group
  seccompProfile: {type: RuntimeDefault}
topologySpreadConstraints:
{{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
  - topologyKey: {{ . }}
    maxSkew: 1
    whenUnsatisfiable: ScheduleAnyway
    labelSelector: {matchLabels: {{ include "muster.labels" $ }}}
{{- end }}
{{- end }}

{{/* The security context of a container. Takes the capabilities that it needs. */}}
{{- define "muster.restricted" -}}
securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]{{ with . }}, add: {{ toJson . }}{{ end }}}}
{{- end }}

{{- define "muster.image" -}}
image: {{ required "set image to the muster image: docker build -t IMAGE . && docker push IMAGE" .Values.image | quote }}
{{- end }}

{{/* Lets a drain take one pod of a component at a time. Takes the root and the component. */}}
{{- define "muster.budget" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "muster.metadata" . }}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {{ include "muster.labels" . }}}
{{- end }}

{{/* A service account, bound to the Role of its name. Takes the same. */}}
{{- define "muster.account" -}}
apiVersion: v1
kind: ServiceAccount
{{ include "muster.metadata" . }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ include "muster.metadata" . }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ (first .).Release.Name }}-{{ last . }}}
subjects: [{kind: ServiceAccount, name: {{ (first .).Release.Name }}-{{ last . }}, namespace: {{ (first .).Release.Namespace | quote }}}]
{{- end }}
