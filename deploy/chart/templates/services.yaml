apiVersion: v1
kind: Service
metadata:
  name: {{ include "larder.name" . }}
  labels: {{- include "larder.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- with .Values.service.trafficDistribution }}
  {{- if ne . "auto" }}
  trafficDistribution: {{ . }}
  {{- else if semverCompare ">=1.35.0-0" $.Capabilities.KubeVersion.Version }}
  trafficDistribution: PreferSameZone
  {{- else if semverCompare ">=1.31.0-0" $.Capabilities.KubeVersion.Version }}
  trafficDistribution: PreferClose
  {{- end }}
  {{- end }}
  selector: {{- include "larder.selector" . | nindent 4 }}
  ports:
    - {name: redis, port: 6379, targetPort: redis}
    {{- if .Values.primary.enabled }}
    - {name: primary, port: 6380, targetPort: primary}
    {{- end }}
    {{- if .Values.sentinel.enabled }}
    - {name: sentinel, port: 26379, targetPort: sentinel}
    {{- end }}
---
# DNS names of the individual nodes. Nodes must be able to discover each other before any of them is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "larder.name" . }}-nodes
  labels: {{- include "larder.labels" . | nindent 4 }}
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "larder.selector" . | nindent 4 }}
  ports:
    - {name: redis, port: 6379, targetPort: redis}
    - {name: cluster, port: 16379, targetPort: cluster}
    - {name: metrics, port: 9121, targetPort: metrics}
    {{- if .Values.admin.tls }}
    - {name: admin, port: 7380, targetPort: admin}
    {{- end }}
    {{- if .Values.sentinel.enabled }}
    - {name: sentinel, port: 26379, targetPort: sentinel}
    {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "larder.name" . }}
  labels: {{- include "larder.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "larder.selector" . | nindent 6 }}
{{- if .Values.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "larder.name" . }}
  labels: {{- include "larder.merge" (list (include "larder.labels" . | fromYaml) .Values.serviceMonitor.labels) | nindent 4 }}
spec:
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels: {{- include "larder.selector" . | nindent 6 }}
      app.kubernetes.io/component: nodes
  endpoints:
    - port: metrics
      interval: {{ .Values.serviceMonitor.interval }}
{{- end }}
{{- if .Values.prometheusRule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "larder.name" . }}
  labels: {{- include "larder.merge" (list (include "larder.labels" . | fromYaml) .Values.prometheusRule.labels) | nindent 4 }}
spec: {{- .Files.Get "alerts.yml" | nindent 2 }}
{{- end }}
