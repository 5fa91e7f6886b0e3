{{- define "muster.setup" }}
{{- $groups := dict }}
{{- range $id, $g := include "muster.groups" . | fromYaml }}
{{- $group := dict "ingress" (not (empty $g.ingressClass)) "imageTag" (ternary "" $g.imageTag $g.gateways) }}
{{- if $g.ingressClass }}
{{- $_ := set $group "direct" (not (or ($g.trustedProxies).addresses $g.proxyProtocol)) }}
{{- end }}
{{- $_ := set $groups $id $group }}
{{- end }}
{{- $admin := printf "%s-admin.%s:7443" .Release.Name (include "muster.domain" .) }}
{{- $xds := include "muster.servers" (list . 7943) | splitList "," -}}
template:
  metadata:
    {{- include "muster.podMetadata" (list . "setup" (.Values.setup | default dict) dict) | nindent 4 }}
  spec:
    {{- include "muster.pod" (list . "setup" .Values.controller.pod) | nindent 4 }}
    serviceAccountName: {{ .Release.Name }}-setup
    restartPolicy: OnFailure
    containers:
      - name: setup
        {{ include "muster.image" . }}
        {{ include "muster.restricted" list }}
        args:
          - chart
          - setup
          - {{ dict "name" .Release.Name "certManager" .Values.certManager.enabled "admin" $admin "xds" $xds "groups" $groups "metrics" true "gate" (include "muster.gate" .) | toJson | quote }}
        resources: {{ toJson .Values.controller.resources }}
{{- end }}

{{- $it := list . "setup" }}
{{- $job := include "muster.setup" . }}
{{- $secrets := ternary (list "keys" "metrics") (list "keys" "metrics" "authority") .Values.certManager.enabled }}
{{- range $id, $_ := include "muster.groups" . | fromYaml }}
{{- $secrets = append $secrets (print "group-" $id) }}
{{- end }}
{{- range $secrets }}
# Empty, so that no key is in Helm's history and the job need not create Secrets. Kept, like the
# servers' volumes that it belongs to.
apiVersion: v1
kind: Secret
{{ include "muster.metadata" (list $ .) }}
  annotations: {helm.sh/resource-policy: keep, argocd.argoproj.io/sync-options: "Prune=false,Delete=false"}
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
# Repairs the release after the loss of volumes, and replaces the join tokens long before they expire.
apiVersion: batch/v1
kind: CronJob
{{ include "muster.metadata" $it }}
spec:
  schedule: {{ (.Values.setup).schedule | default "*/5 * * * *" | quote }}
  successfulJobsHistoryLimit: 1
  concurrencyPolicy: Replace
  jobTemplate:
    spec:
      activeDeadlineSeconds: 3600
      {{- $job | nindent 6 }}
