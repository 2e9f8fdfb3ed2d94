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

{{- /*
The nodes' affinity. The spread over machines is only a preference, though the strongest: a requirement would also count machines
that a pod's volume cannot reach, and leave the pod Pending.
*/}}
{{- define "larder.affinity" -}}
{{- $affinity := deepCopy (.Values.affinity | default dict) }}
{{- if .Values.spreadOverMachines }}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "larder.selector" . | fromYaml)) }}
{{- $apart := $affinity.podAntiAffinity | default dict }}
{{- $preferred := append ($apart.preferredDuringSchedulingIgnoredDuringExecution | default list) (dict "weight" 100 "podAffinityTerm" $term) }}
{{- $_ := set $affinity "podAntiAffinity" (set $apart "preferredDuringSchedulingIgnoredDuringExecution" $preferred) }}
{{- end }}
{{- toYaml $affinity }}
{{- end }}
