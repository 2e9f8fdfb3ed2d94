apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "larder.name" . }}
  labels: {{- include "larder.labels" . | nindent 4 }}
data:
  larder.conf: |
    # Only new nodes read cluster-expect, so it is not part of the pods' checksum.
    cluster-expect {{ int .Values.replicas }}
    {{- include "larder.conf" . | nindent 4 }}
{{- if not .Values.cluster.existingSecret }}
---
{{- $name := printf "%s-cluster" (include "larder.name" .) }}
{{- $old := lookup "v1" "Secret" .Release.Namespace $name }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "larder.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
data:
  {{ .Values.cluster.key }}: {{ dig "data" .Values.cluster.key (randAlphaNum 40 | b64enc) ($old | default dict) }}
{{- end }}
