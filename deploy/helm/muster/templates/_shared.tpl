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

{{/* The groups with their defaults, as YAML. */}}
{{- define "muster.groups" -}}
{{- range $id, $own := .Values.groups }}
{{- if not (kindIs "invalid" $own) }}
{{- if or (not (regexMatch "^[a-z0-9]([a-z0-9-]*[a-z0-9])?$" $id)) (gt (len (print $.Release.Name $id)) 45) }}
{{- fail (printf "groups.%s: an id may contain lower-case letters, digits and -, and at most 45 characters together with the release name" $id) }}
{{- end }}
{{- range $field, $_ := $own }}
{{- if not (hasKey $.Values.groupDefaults $field) }}
{{- fail (printf "groups.%s.%s is not a field of groupDefaults" $id $field) }}
{{- end }}
{{- end }}
{{ quote $id }}: {{ mergeOverwrite (deepCopy $.Values.groupDefaults) $own | toJson }}
{{- end }}
{{- end }}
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

{{- define "muster.restricted" -}}
securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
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
