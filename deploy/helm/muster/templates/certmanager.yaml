{{- if .Values.certManager.enabled }}
{{- $name := print .Release.Name "-authority" }}
apiVersion: cert-manager.io/v1
kind: Certificate
{{ include "muster.metadata" (list . "authority") }}
spec:
  secretName: {{ $name }}
  isCA: true
  commonName: muster
  uris: ["spiffe://muster"]
  # A cluster keeps its first authority: 20 years.
  duration: 175200h
  renewBefore: 24h
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Never}
  issuerRef: {{ .Values.certManager.issuerRef | default (dict "name" $name) | toJson }}
{{- if not .Values.certManager.issuerRef }}
---
apiVersion: cert-manager.io/v1
kind: Issuer
{{ include "muster.metadata" (list . "authority") }}
spec:
  selfSigned: {}
{{- end }}
{{- end }}
