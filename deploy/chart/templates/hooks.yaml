{{- /* A Job that runs "larder HOOK STATEFULSET", with the permission to patch the StatefulSet. Its context is the chart's, with "hook" and "suffix". */}}
{{- define "larder.hookJob" }}
{{- $set := include "larder.name" . }}
{{- $name := printf "%s-%s" $set .suffix }}
{{- $hook := dict "helm.sh/hook" .hook "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded,hook-failed" }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  labels: {{- include "larder.labels" . | nindent 4 }}
  annotations: {{- toYaml $hook | nindent 4 }}
    helm.sh/hook-weight: "-2"
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ $set }}]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  labels: {{- include "larder.labels" . | nindent 4 }}
  annotations: {{- toYaml $hook | nindent 4 }}
    helm.sh/hook-weight: "-1"
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ include "larder.serviceAccount" . | quote }}, namespace: {{ .Release.Namespace | quote }}}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  labels: {{- include "larder.labels" . | nindent 4 }}
  annotations: {{- toYaml $hook | nindent 4 }}
spec:
  backoffLimit: 1
  activeDeadlineSeconds: 280
  template:
    metadata:
      # The Services and the disruption budget must not select this pod.
      {{- $identity := dict "app.kubernetes.io/name" (printf "%s-%s" .Chart.Name .suffix) "app.kubernetes.io/instance" .Release.Name }}
      labels: {{- include "larder.merge" (list .Values.podLabels $identity) | nindent 8 }}
    spec:
      restartPolicy: Never
      automountServiceAccountToken: true
      {{- include "larder.podSettings" . | nindent 6 }}
      containers:
        - name: {{ .suffix }}
          {{- include "larder.containerSettings" . | nindent 10 }}
          command: [/larder, {{ .hook }}, {{ $set }}]
          resources: {requests: {cpu: 10m, memory: 64Mi}, limits: {memory: 256Mi}}
{{- end }}

{{- if and .Values.safeStop.enabled .Values.safeStop.uninstallJob }}
{{- /* An uninstall deletes the permissions of the preStop hooks together with the StatefulSet. This Job tells them first that all pods are meant to stop. */}}
{{- include "larder.hookJob" (dict "hook" "pre-delete" "suffix" "uninstall" "Values" .Values "Chart" .Chart "Release" .Release) }}

{{- /* After "kubectl scale", Helm 4 cannot change the replicas until this Job has removed kubectl's claim on them. */}}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "larder.name" .) }}
{{- $scaled := false }}
{{- range dig "metadata" "managedFields" list $set }}
{{- if and (hasKey (dig "fieldsV1" "f:spec" dict .) "f:replicas") (or (eq (get . "subresource") "scale") (hasPrefix "kubectl" .manager)) }}
{{- $scaled = true }}
{{- end }}
{{- end }}
{{- if $scaled }}
{{- /* A new service account would not exist yet. */}}
{{- $values := set (omit .Values "serviceAccount") "serviceAccount" (dict "name" $set.spec.template.spec.serviceAccountName "create" false) }}
{{- include "larder.hookJob" (dict "hook" "pre-upgrade" "suffix" "upgrade" "Values" $values "Chart" .Chart "Release" .Release) }}
{{- end }}
{{- end }}
