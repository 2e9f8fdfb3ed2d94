{{- $name := include "larder.name" . }}
# Each configuration has its own ConfigMap, so that a pod keeps that of its revision. Upgrades must not delete the earlier ones:
# the old pods mount them again when their machine restarts.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "larder.confName" . }}
  labels: {{- include "larder.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false
    argocd.argoproj.io/compare-options: IgnoreExtraneous
immutable: true
data:
  larder.conf: {{ printf "%s\n" (include "larder.conf" .) | quote }}
---
# Only these pods may bootstrap a cluster, and only all together. Any others, as after "kubectl scale", can only join one. The pod
# template must not depend on the number of replicas, or scaling would restart the pods.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "larder.labels" . | nindent 4 }}
data:
  {{- range until (int .Values.replicas) }}
  {{ $name }}-{{ . }}.conf: cluster-expect {{ int $.Values.replicas }}
  {{- end }}
{{- if not .Values.cluster.existingSecret }}
{{- include "larder.generatedSecret" (list . (printf "%s-cluster" $name) .Values.cluster.key) }}
{{- end }}
{{- if and (not .Values.auth.existingSecret) (include "larder.authSecret" .) }}
{{- include "larder.generatedSecret" (list . (include "larder.authSecret" .) .Values.auth.key) }}
{{- end }}
