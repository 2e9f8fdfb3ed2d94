{{- /*
A Secret with a random value, unless it exists. The argument lists the chart's context, the Secret's name and its key. A hook creates
it, so that it is in no revision of the release, and a rollback cannot undo its rotation. Without access to the cluster, as in Argo CD,
the hook would replace it each time, so it is then an ordinary resource.
*/}}
{{- define "larder.generatedSecret" }}
{{- $chart := index . 0 }}
{{- $name := index . 1 }}
{{- $key := index . 2 }}
{{- $data := dig "data" dict (lookup "v1" "Secret" $chart.Release.Namespace $name | default dict) }}
{{- if not (hasKey $data $key) }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "larder.labels" $chart | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
    {{- if lookup "v1" "Secret" $chart.Release.Namespace "" }}
    helm.sh/hook: pre-install,pre-upgrade
    {{- /* These let an earlier chart adopt it. */}}
    meta.helm.sh/release-name: {{ $chart.Release.Name | quote }}
    meta.helm.sh/release-namespace: {{ $chart.Release.Namespace | quote }}
    {{- end }}
data: {{- set $data $key (randAlphaNum 40 | b64enc) | toYaml | nindent 2 }}
{{- end }}
{{- end }}
