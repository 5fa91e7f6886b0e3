{{- $it := list . "server" }}
{{- $name := .Release.Name }}
{{- $domain := include "muster.domain" . }}
{{- $admin := printf "%s-admin.%s" $name .Release.Namespace }}
{{- if (.Values.server.pod).initContainers }}
{{- fail "server.pod.initContainers has no effect: the chart sets it" }}
{{- end }}
apiVersion: v1
kind: ConfigMap
{{ include "muster.metadata" $it }}
data:
  server.yaml: {{ merge (deepCopy (.Values.server.settings | default dict)) (dict "log_format" "json") | toYaml | quote }}
  oidc.yaml: {{ toYaml .Values.server.oidc | quote }}
---
# A name for each server, which the others need before it can be ready.
apiVersion: v1
kind: Service
{{ include "muster.metadata" $it }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ include "muster.labels" $it }}
  ports: [{name: raft, port: 7100}, {name: xds, port: 7943}]
---
apiVersion: v1
kind: Service
{{ include "muster.metadata" (list . "admin") }}
spec:
  selector: {{ include "muster.labels" $it }}
  ports: [{name: admin, port: 7443}]
---
{{ include "muster.budget" $it }}
---
apiVersion: apps/v1
kind: StatefulSet
{{ include "muster.metadata" $it }}
spec:
  serviceName: {{ $name }}-server
  replicas: {{ .Values.server.replicas }}
  podManagementPolicy: Parallel # none is ready without the others
  minReadySeconds: 10
  selector: {matchLabels: {{ include "muster.labels" $it }}}
  template:
    metadata:
      {{- $checksum := dict "checksum/settings" (toJson .Values.server.settings | sha256sum) }}
      {{- include "muster.podMetadata" (list . "server" .Values.server $checksum) | nindent 6 }}
    spec:
      {{- include "muster.pod" (append $it .Values.server.pod) | nindent 6 }}
      automountServiceAccountToken: false
      initContainers:
        # A server refuses key files that its group can read, as those of a Secret.
        - name: keys
          {{ include "muster.image" . }}
          {{ include "muster.restricted" list }}
          args: [chart, copy, /secret/api-keys.json, /secret/at-rest.key, /keys]
          resources: {{ toJson .Values.server.resources }}
          volumeMounts: [{name: secret, mountPath: /secret}, {name: keys, mountPath: /keys}]
      containers:
        - name: server
          {{ include "muster.image" . }}
          {{ include "muster.restricted" list }}
          args:
            - server
            - --config=/config/server.yaml
            - --server-id=$(POD)
            - --data-dir=/data/muster
            - --admin-addr=:7443
            - --xds-addr=:7943
            - --raft-addr=:7100
            - --raft-advertise=$(POD).{{ $name }}-server.{{ $domain }}:7100
            - --bootstrap
            {{- if gt (int .Values.server.replicas) 1 }}
            - --servers={{ include "muster.servers" (list . 7100) }}
            {{- end }}
            - --authority-cert-file=/authority/tls.crt
            - --authority-key-file=/authority/tls.key
            - --tls-hosts={{ concat (list (print $name "-admin") $admin (print $admin ".svc") (print $name "-admin." $domain)) (.Values.server.hosts | default list) | join "," }}
            - --api-keys-file=/keys/api-keys.json
            - --at-rest-key-file=/keys/at-rest.key
            {{- if .Values.server.oidc }}
            - --oidc-file=/config/oidc.yaml
            {{- end }}
          env: [{name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]
          ports: [{name: admin, containerPort: 7443}, {name: xds, containerPort: 7943}, {name: raft, containerPort: 7100}]
          startupProbe: {httpGet: {path: /healthz, port: 7443, scheme: HTTPS}, periodSeconds: 2, failureThreshold: 300}
          livenessProbe: {httpGet: {path: /healthz, port: 7443, scheme: HTTPS}, timeoutSeconds: 5, failureThreshold: 6}
          readinessProbe: {httpGet: {path: /readyz, port: 7443, scheme: HTTPS}, timeoutSeconds: 2, periodSeconds: 2}
          resources: {{ toJson .Values.server.resources }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /config}
            - {name: authority, mountPath: /authority}
            - {name: keys, mountPath: /keys, readOnly: true}
      volumes:
        - {name: config, configMap: {name: {{ $name }}-server}}
        - {name: keys, emptyDir: {medium: Memory}}
        # With items the pod waits until the job has filled the Secrets.
        - name: authority
          secret: {secretName: {{ $name }}-authority, items: [{key: tls.crt, path: tls.crt}, {key: tls.key, path: tls.key}]}
        - name: secret
          secret: {secretName: {{ $name }}-keys, items: [{key: api-keys.json, path: api-keys.json}, {key: at-rest.key, path: at-rest.key}]}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ .Values.server.storage }}}}
        {{- with .Values.server.storageClassName }}
        storageClassName: {{ quote . }}
        {{- end }}
