{{- /* The names and labels say envoy for gateways too: a switch then only replaces the pods, and keeps the Service's address. */}}
{{- range $id, $g := include "muster.groups" . | fromYaml }}
{{- $it := list $ (print "envoy-" $id) }}
{{- $ports := include "muster.ports" $g | fromYaml }}
{{- $hostNetwork := ($g.pod).hostNetwork }}
{{- $autoscaling := $g.autoscaling | default dict }}
{{- $registries := $g.registries | default dict }}
{{- if and $registries.secret $g.ingressClass }}
{{- fail (printf "groups.%s.registries has no effect with an ingressClass, as the controller follows no registry: unset it for this group" $id) }}
{{- end }}
{{- if and $registries.variablesSecret (not $registries.secret) }}
{{- fail (printf "groups.%s.registries.variablesSecret needs registries.secret" $id) }}
{{- end }}
{{- if and $hostNetwork $g.hostPorts }}
{{- fail (printf "groups.%s.hostPorts does not apply to the host network: set ports instead" $id) }}
{{- end }}
{{- if and ($g.pod).initContainers (not $g.gateways) }}
{{- fail (printf "groups.%s.pod.initContainers has no effect: the chart sets it" $id) }}
{{- end }}
{{- if ne (values $ports | toStrings | uniq | len) 3 }}
{{- fail (printf "groups.%s.ports needs three different ports" $id) }}
{{- end }}
{{- if and $autoscaling.enabled (ne $g.kind "Deployment") }}
{{- fail (printf "groups.%s.autoscaling needs the kind Deployment" $id) }}
{{- end }}

{{- $preStop := int (default 15 $g.preStopSeconds) }}
{{- $drain := int (default 60 $g.drainSeconds) }}
{{- /* The shutdown delay and the exit take up to 25 s. */}}
{{- $pod := dict "terminationGracePeriodSeconds" (add $preStop $drain 25) }}
{{- $capabilities := list }}
{{- if not $hostNetwork }}
{{- $_ := set $pod "securityContext" (fromYaml `sysctls: [{name: net.ipv4.ip_unprivileged_port_start, value: "0"}]`) }}
{{- else }}
{{- $_ := set $pod "dnsPolicy" "ClusterFirstWithHostNet" }}
{{- if lt (min $ports.http $ports.https $ports.metrics) 1024 }}
{{- /* A pod cannot set the node's sysctls, and Kubernetes makes capabilities effective only for root. */}}
{{- $_ := set $pod "securityContext" (dict "runAsNonRoot" false "runAsUser" 0) }}
{{- $capabilities = list "NET_BIND_SERVICE" }}
{{- end }}
{{- end }}
{{- /* A new pod cannot start beside an old one that holds the node's ports. */}}
{{- $rolling := or $hostNetwork $g.hostPorts | empty | ternary (eq $g.kind "Deployment" | ternary "{maxUnavailable: 0}" "{maxUnavailable: 0, maxSurge: 1}") "{maxUnavailable: 1, maxSurge: 0}" }}
{{- if eq $g.kind "Deployment" }}
---
{{ include "muster.budget" $it }}
{{- end }}
{{- if $autoscaling.enabled }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
{{ include "muster.metadata" $it }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: {{ $.Release.Name }}-envoy-{{ $id }}}
  minReplicas: {{ default 2 $autoscaling.minReplicas }}
  maxReplicas: {{ default 10 $autoscaling.maxReplicas }}
  {{- with $autoscaling.metrics }}
  metrics: {{ toJson . }}
  {{- else }}
  metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: {{ default 80 $autoscaling.targetCPUUtilizationPercentage }}}}}]
  {{- end }}
  {{- with $autoscaling.behavior }}
  behavior: {{ toJson . }}
  {{- end }}
{{- end }}
---
apiVersion: apps/v1
kind: {{ $g.kind }}
{{ include "muster.metadata" $it }}
spec:
  {{- if eq $g.kind "Deployment" }}
  {{- if not (or $autoscaling.enabled (kindIs "invalid" $g.replicas)) }}
  replicas: {{ $g.replicas }}
  {{- end }}
  strategy: {rollingUpdate: {{ $rolling }}}
  {{- else }}
  updateStrategy: {rollingUpdate: {{ $rolling }}}
  {{- end }}
  selector: {matchLabels: {{ include "muster.labels" $it }}}
  template:
    metadata:
      {{- $scrape := include "muster.scrape" (list $ $ports.metrics (ternary "/metrics" "/stats/prometheus" $g.gateways)) | fromYaml }}
      {{- include "muster.podMetadata" (concat $it (list $g $scrape)) | nindent 6 }}
    spec:
      {{- include "muster.pod" (append $it (mergeOverwrite $pod ($g.pod | default dict))) | nindent 6 }}
      automountServiceAccountToken: false
      {{- if $g.gateways }}
      containers:
        - name: gateway
          {{ include "muster.image" $ }}
          {{ include "muster.restricted" $capabilities }}
          args:
            - gateway
            - --node-id=$(POD)
            - --data-dir=/data/muster
      {{- else }}
      initContainers:
        # The agent starts Envoy, so it runs in Envoy's image.
        - name: agent
          {{ include "muster.image" $ }}
          {{ include "muster.restricted" list }}
          args: [chart, copy, /muster, /agent]
          env: [{{ include "muster.afterServers" (list $ $id) }}]
          resources: {{ toJson $g.resources }}
          volumeMounts: [{name: agent, mountPath: /agent}]
      containers:
        - name: envoy
          image: {{ print $g.image ":" $g.imageTag | quote }}
          {{ include "muster.restricted" $capabilities }}
          command:
            - /agent/muster
            - agent
            - --node-id=$(POD)
            - --data-dir=/data/muster
            - --envoy=/usr/local/bin/envoy
      {{- end }}
            - --http-addr=:{{ $ports.http }}
            - --https-addr=:{{ $ports.https }}
            - --ops-addr=:{{ $ports.metrics }}
            {{- if and $hostNetwork (not $g.gateways) }}
            - --admin-port=0 # another group's pod may be on the node
            {{- end }}
            {{- if $g.ingressClass }}
            - --require-revision
            {{- end }}
            {{- if $registries.secret }}
            - --registries-file=/registries/registries.yaml
            {{- end }}
            - --shutdown-delay=5s
            - --drain-time={{ $drain }}s
            {{- with $g.metricsIdleSeconds }}
            - --metrics-idle-time={{ int . }}s
            {{- end }}
            {{- with $g.metricsMaxSeries }}
            - --metrics-max-series={{ int . }}
            {{- end }}
            {{- range $flag, $limit := dict "max-heap" $g.maxHeapMB "max-connections" $g.maxConnections }}
            {{- if not (or (kindIs "invalid" $limit) (eq (toString $limit) "auto")) }}
            - --{{ $flag }}={{ int $limit }}
            {{- end }}
            {{- end }}
            - --log-format=json
            {{- if not $g.gateways }}
            - --
            - --concurrency
            - {{ quote $g.concurrency }}
            {{- end }}
          env:
            {{- if $g.gateways }}
            - {{ include "muster.afterServers" (list $ $id) }}
            - {name: GOMAXPROCS, value: {{ quote $g.concurrency }}}
            {{- end }}
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: MUSTER_JOIN_TOKEN, valueFrom: {secretKeyRef: {name: {{ $.Release.Name }}-group-{{ $id }}, key: join-token}}}
          {{- with $registries.variablesSecret }}
          envFrom: [{secretRef: {name: {{ quote . }}}}]
          {{- end }}
          ports:
            {{- range $name, $port := $ports }}
            - {name: {{ $name }}, containerPort: {{ $port }}{{ with get ($g.hostPorts | default dict) $name }}, hostPort: {{ . }}{{ end }}}
            {{- end }}
          # The port opens once the pod has joined, which takes as long as the servers are down.
          startupProbe: {httpGet: {path: /healthz, port: {{ $ports.metrics }}}, periodSeconds: 2, failureThreshold: 2147483647}
          livenessProbe: {httpGet: {path: /livez, port: {{ $ports.metrics }}}, periodSeconds: 10, timeoutSeconds: 8, failureThreshold: 12}
          readinessProbe: {httpGet: {path: /readyz, port: {{ $ports.metrics }}}, periodSeconds: 2, timeoutSeconds: 5}
          # Load balancers take some seconds to stop sending connections. The pod must stay ready meanwhile,
          # or kube-proxy drops them. After the hook, SIGTERM starts the drain.
          lifecycle: {preStop: {sleep: {seconds: {{ $preStop }}}}}
          resources: {{ toJson $g.resources }}
          volumeMounts: [{{ if not $g.gateways }}{name: agent, mountPath: /agent, readOnly: true}, {{ end }}{{ if $registries.secret }}{name: registries, mountPath: /registries, readOnly: true}, {{ end }}{name: data, mountPath: /data}]
      volumes:
        {{- if not $g.gateways }}
        - {name: agent, emptyDir: {}}
        {{- end }}
        {{- with $registries.secret }}
        - {name: registries, secret: {secretName: {{ quote . }}, defaultMode: 288}} # 0440, for the pod's fsGroup
        {{- end }}
        - {name: data, emptyDir: {medium: Memory}} # holds the group's secrets
{{- end }}
