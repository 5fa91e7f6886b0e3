{{- define "muster.setup" }}
{{- $groups := dict }}
{{- range $id, $g := include "muster.groups" . | fromYaml }}
{{- $_ := set $groups $id (dict "ingress" (not (empty $g.ingressClass)) "imageTag" $g.imageTag "level" (int $g.level)) }}
{{- end }}
{{- $admin := printf "%s-admin.%s:7443" .Release.Name (include "muster.domain" .) }}
{{- $xds := include "muster.servers" (list . 7943) | splitList "," -}}
template:
  metadata:
    labels: {{ include "muster.labels" (list . "setup") }}
  spec:
    {{- include "muster.pod" (list . "setup" .Values.controller.pod) | nindent 4 }}
    serviceAccountName: {{ .Release.Name }}-setup
    restartPolicy: OnFailure
    containers:
      - name: setup
        {{ include "muster.image" . }}
        {{ include "muster.restricted" . }}
        args:
          - chart
          - setup
          - {{ dict "name" .Release.Name "certManager" .Values.certManager.enabled "admin" $admin "xds" $xds "groups" $groups | toJson | quote }}
        resources: {{ toJson .Values.controller.resources }}
{{- end }}

{{- $it := list . "setup" }}
{{- $job := include "muster.setup" . }}
{{- $secrets := ternary (list "keys") (list "keys" "authority") .Values.certManager.enabled }}
{{- range $id, $_ := include "muster.groups" . | fromYaml }}
{{- $secrets = append $secrets (print "group-" $id) }}
{{- end }}
{{- range $secrets }}
# Empty, so that no key is in Helm's history and the job need not create Secrets. Kept, like the
# servers' volumes that it belongs to.
apiVersion: v1
kind: Secret
{{ include "muster.metadata" (list $ .) }}
  annotations: {helm.sh/resource-policy: keep}
---
{{- end }}
{{ include "muster.account" $it }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ include "muster.metadata" $it }}
rules:
  - {apiGroups: [""], resources: [secrets], verbs: [get], resourceNames: [{{ .Release.Name }}-authority]}
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, patch]
    resourceNames:
      {{- range $secrets }}
      - {{ $.Release.Name }}-{{ . }}
      {{- end }}
---
# No hook: the servers wait for its first part, and its second part for them. A Job cannot change, so
# its name does.
apiVersion: batch/v1
kind: Job
{{ include "muster.metadata" (list . (print "setup-" (sha256sum $job | trunc 8))) }}
spec:
  {{- $job | nindent 2 }}
---
# Replaces the join tokens long before they expire.
apiVersion: batch/v1
kind: CronJob
{{ include "muster.metadata" $it }}
spec:
  schedule: "@weekly"
  concurrencyPolicy: Replace
  jobTemplate:
    spec:
      activeDeadlineSeconds: 3600
      {{- $job | nindent 6 }}
