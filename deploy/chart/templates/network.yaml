{{- if .Values.networkPolicy.enabled }}
{{- $policy := .Values.networkPolicy }}
{{- $nodes := dict "podSelector" (dict "matchLabels" (include "larder.selector" . | fromYaml)) }}
{{- $followers := dict "podSelector" (dict "matchLabels" (dict "app.kubernetes.io/name" (printf "%s-invalidate" .Chart.Name) "app.kubernetes.io/instance" .Release.Name)) }}
{{- $namespace := list (dict "podSelector" dict) }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "larder.name" . }}
  labels: {{- include "larder.labels" . | nindent 4 }}
spec:
  podSelector: {{- toYaml $nodes.podSelector | nindent 4 }}
  policyTypes: [Ingress{{ if $policy.egress }}, Egress{{ end }}]
  ingress:
    - from: {{- list $nodes | toYaml | nindent 8 }}
    - from: {{- append ($policy.clients | default $namespace) $followers | toYaml | nindent 8 }}
      ports: [{port: redis}, {port: primary}, {port: sentinel}]
    - from: {{- $policy.operators | default $namespace | toYaml | nindent 8 }}
      ports: [{port: metrics}, {port: admin}]
  {{- with $policy.egress }}
  egress:
    - to: {{- list $nodes | toYaml | nindent 8 }}
    - ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}]
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}
