{{- /* Settings that the nodes share with the Jobs and the maintenance pod. */}}
{{- define "larder.podSettings" -}}
serviceAccountName: {{ include "larder.serviceAccount" . }}
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  {{- range $field := list "runAsUser" "runAsGroup" "fsGroup" }}
  {{- $id := get $.Values.securityContext $field }}
  {{- if ne (toString $id) "auto" }}
  {{ $field }}: {{ int64 $id }}
  {{- end }}
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- with .Values.image.pullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ . }}
{{- end }}
nodeSelector: {{- include "larder.merge" (list (dict "kubernetes.io/arch" .Values.architecture) .Values.nodeSelector) | nindent 2 }}
{{- with .Values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- define "larder.containerSettings" -}}
image: "{{ .Values.image.repository }}:{{ include "larder.word" (.Values.image.tag | default .Chart.AppVersion) }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}
