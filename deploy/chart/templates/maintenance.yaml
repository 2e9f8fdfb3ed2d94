{{- /* An idle pod with the volume of a stopped node, for "larder cluster recover" and "larder repair" (see docs/kubernetes.md). */}}
{{- with .Values.maintenance.volumeOf }}
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "larder.name" $ }}-maintenance
  # The Services and the disruption budget must not select this pod.
  {{- $identity := dict "app.kubernetes.io/name" (printf "%s-maintenance" $.Chart.Name) "app.kubernetes.io/instance" $.Release.Name }}
  labels: {{- include "larder.merge" (list $.Values.podLabels $identity) | nindent 4 }}
spec:
  automountServiceAccountToken: false
  terminationGracePeriodSeconds: 1
  {{- include "larder.podSettings" $ | nindent 2 }}
  containers:
    - name: maintenance
      {{- include "larder.containerSettings" $ | nindent 6 }}
      command: [sleep, "2147483647"]
      {{- with $.Values.extraEnv }}
      env: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $.Values.backup.existingSecret }}
      envFrom:
        - secretRef: {name: {{ . }}}
      {{- end }}
      resources: {{- include "larder.resources" $ | nindent 8 }}
      volumeMounts:
        - {name: data, mountPath: /data}
        {{- with $.Values.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumes:
    - name: data
      persistentVolumeClaim: {claimName: data-{{ . }}}
    {{- with $.Values.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
