{{- range $id, $g := include "muster.groups" . | fromYaml }}
{{- $it := list $ (print "envoy-" $id) }}
{{- if not (has $g.kind (list "Deployment" "DaemonSet")) }}
{{- fail (printf "groups.%s.kind is neither Deployment nor DaemonSet" $id) }}
{{- end }}
{{- /* A controller sets the tag to the group's; an upgrade must not set it back. */}}
{{- $tag := $g.imageTag }}
{{- if $g.ingressClass }}
{{- with lookup "apps/v1" $g.kind $.Release.Namespace (print $.Release.Name "-envoy-" $id) }}
{{- $tag = (first .spec.template.spec.containers).image | splitList "@" | first | splitList ":" | last }}
{{- end }}
{{- end }}
{{- $lowPorts := fromYaml `securityContext: {sysctls: [{name: net.ipv4.ip_unprivileged_port_start, value: "0"}]}` }}
---
apiVersion: v1
kind: Service
{{ include "muster.metadata" $it }}
  annotations: {{ toJson $g.service.annotations }}
spec:
  type: {{ $g.service.type }}
  {{- if ne $g.service.type "ClusterIP" }}
  externalTrafficPolicy: {{ $g.service.externalTrafficPolicy }}
  {{- end }}
  selector: {{ include "muster.labels" $it }}
  ports: [{name: http, port: 80}, {name: https, port: 443}]
{{- if eq $g.kind "Deployment" }}
---
{{ include "muster.budget" $it }}
{{- end }}
---
apiVersion: apps/v1
kind: {{ $g.kind }}
{{ include "muster.metadata" $it }}
spec:
  {{- if eq $g.kind "Deployment" }}
  replicas: {{ $g.replicas }}
  strategy: {rollingUpdate: {maxUnavailable: 0}}
  {{- else }}
  updateStrategy: {rollingUpdate: {maxUnavailable: 0, maxSurge: 1}}
  {{- end }}
  selector: {matchLabels: {{ include "muster.labels" $it }}}
  template:
    metadata:
      labels: {{ include "muster.labels" $it }}
    spec:
      {{- include "muster.pod" (append $it (mergeOverwrite $lowPorts $g.pod)) | nindent 6 }}
      automountServiceAccountToken: false
      initContainers:
        # The agent starts Envoy, so it runs in Envoy's image.
        - name: agent
          {{ include "muster.image" $ }}
          {{ include "muster.restricted" $ }}
          args: [chart, copy, /muster, /agent]
          resources: {{ toJson $g.resources }}
          volumeMounts: [{name: agent, mountPath: /agent}]
      containers:
        - name: envoy
          image: {{ print $g.image ":" $tag | quote }}
          {{ include "muster.restricted" $ }}
          command:
            - /agent/muster
            - agent
            - --node-id=$(POD)
            - --data-dir=/data/muster
            - --envoy=/usr/local/bin/envoy
            - --http-port=80
            - --https-port=443
            - --log-format=json
            - --
            - --concurrency
            - {{ quote $g.concurrency }}
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: MUSTER_JOIN_TOKEN, valueFrom: {secretKeyRef: {name: {{ $.Release.Name }}-group-{{ $id }}, key: join-token}}}
          ports: [{name: http, containerPort: 80}, {name: https, containerPort: 443}]
          # Envoy listens once it has its configuration.
          readinessProbe: {tcpSocket: {port: 80}, periodSeconds: 2}
          # Load balancers take some seconds to send no more connections.
          lifecycle: {preStop: {sleep: {seconds: 15}}}
          resources: {{ toJson $g.resources }}
          volumeMounts: [{name: agent, mountPath: /agent, readOnly: true}, {name: data, mountPath: /data}]
      volumes:
        - {name: agent, emptyDir: {}}
        - {name: data, emptyDir: {medium: Memory}} # holds the group's secrets
{{- end }}
