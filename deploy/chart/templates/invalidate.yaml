{{- if (.Values.invalidate).delete }}
{{- $name := include "larder.name" . }}
{{- $settings := .Values.invalidate }}
{{- /* The pods have their own name label, so that the selectors of the nodes do not match them. */}}
{{- $selector := dict "app.kubernetes.io/name" (printf "%s-invalidate" .Chart.Name) "app.kubernetes.io/instance" .Release.Name }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-invalidate
  labels: {{- include "larder.labels" . | nindent 4 }}
spec:
  replicas: {{ int $settings.replicas }}
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- include "larder.merge" (list .Values.podLabels $selector) | nindent 8 }}
      annotations: {{- include "larder.merge" (list (dict "prometheus.io/scrape" "true" "prometheus.io/port" "9121") .Values.podAnnotations) | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      {{- include "larder.podSettings" . | nindent 6 }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- toYaml $selector | nindent 14 }}
      containers:
        - name: invalidate
          image: "{{ .Values.image.repository }}:{{ include "larder.word" (.Values.image.tag | default .Chart.AppVersion) }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [/larder, invalidate]
          args:
            - --to={{ $name }}.{{ .Release.Namespace }}.svc:6379
            - --metrics=:9121
            - --db={{ int $settings.db }}
            - {{ printf "--slot=%s" $settings.slot | quote }}
            - {{ printf "--publication=%s" $settings.publication | replace "$" "$$" | quote }}
            {{- range $settings.delete }}
            - {{ printf "--delete=%s" . | replace "$" "$$" | quote }}
            {{- end }}
            {{- if .Values.tls.existingSecret }}
            - --tls
            - --cacert=/etc/larder-tls/ca.crt
            {{- if ne (include "larder.word" .Values.tls.authClients) "no" }}
            - --cert=/etc/larder-tls/tls.crt
            - --key=/etc/larder-tls/tls.key
            {{- end }}
            {{- end }}
            {{- range $settings.extraArgs }}
            - {{ include "larder.word" . | quote }}
            {{- end }}
          envFrom:
            - secretRef: {name: {{ required "invalidate.existingSecret must name a Secret with the connection to PostgreSQL" $settings.existingSecret }}}
          env:
            {{- with include "larder.authSecret" . }}
            - name: REDISCLI_AUTH
              valueFrom: {secretKeyRef: {name: {{ . }}, key: {{ $.Values.auth.key }}}}
            {{- end }}
            {{- with $settings.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: metrics, containerPort: 9121}
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 5
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources: {{- toYaml $settings.resources | nindent 12 }}
          volumeMounts:
            - {name: postgres, mountPath: /etc/postgres, readOnly: true}
            {{- if .Values.tls.existingSecret }}
            - {name: tls, mountPath: /etc/larder-tls, readOnly: true}
            {{- end }}
      volumes:
        - name: postgres
          secret: {secretName: {{ $settings.existingSecret }}}
        {{- with .Values.tls.existingSecret }}
        - name: tls
          secret: {secretName: {{ . }}}
        {{- end }}
{{- if .Values.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}-invalidate
  labels: {{- include "larder.merge" (list (include "larder.labels" . | fromYaml) .Values.serviceMonitor.labels) | nindent 4 }}
spec:
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      interval: {{ .Values.serviceMonitor.interval }}
{{- end }}
{{- end }}
