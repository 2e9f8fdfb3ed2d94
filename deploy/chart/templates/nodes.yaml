{{- $name := include "larder.name" . }}
{{- include "larder.checkUpgrade" . }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "larder.labels" . | nindent 4 }}
  annotations:
    larder/storage: {{ include "larder.storage" . | quote }}
    larder/cluster-tls: {{ include "larder.clusterTLS" . | quote }}
spec:
  replicas: {{ int .Values.replicas }}
  serviceName: {{ $name }}-nodes
  # A node becomes ready only with a quorum, so pods cannot start in order. The preStop hook keeps rollouts safe.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "larder.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "larder.labels" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        checksum/config: {{ include "larder.conf" . | sha256sum }}
        prometheus.io/scrape: "true"
        prometheus.io/port: "9121"
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      automountServiceAccountToken: {{ or .Values.safeStop.enabled .Values.jwt.useServiceAccount }}
      terminationGracePeriodSeconds: {{ add 300 (ternary (int .Values.safeStop.timeoutSeconds) 0 .Values.safeStop.enabled) }}
      {{- include "larder.podSettings" . | nindent 6 }}
      {{- with .Values.affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
      topologySpreadConstraints:
        {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
        - maxSkew: 1
          topologyKey: {{ . }}
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "larder.selector" $ | nindent 14 }}
        {{- end }}
      containers:
        - name: larder
          {{- include "larder.containerSettings" . | nindent 10 }}
          args:
            - server
            - /etc/larder/larder.conf
            - --dir
            - /data
            - --cluster-announce-host
            - $(POD).{{ $name }}-nodes.{{ .Release.Namespace }}.svc
            - --cluster-zone
            - $(ZONE)
            {{- range .Values.extraArgs }}
            - {{ include "larder.word" . | quote }}
            {{- end }}
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            # Empty before Kubernetes 1.35, the first release that exposes a pod's zone.
            - name: ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            # Secrets are passed in the environment, because ps shows arguments.
            - name: LARDER_CONF_CLUSTER_SECRET
              valueFrom:
                secretKeyRef:
                  name: {{ .Values.cluster.existingSecret | default (printf "%s-cluster" $name) }}
                  key: {{ .Values.cluster.key }}
            {{- with .Values.auth.existingSecret }}
            {{- range list "LARDER_CONF_REQUIREPASS" "REDISCLI_AUTH" }} # the second is for redis-cli in the container
            - name: {{ . }}
              valueFrom: {secretKeyRef: {name: {{ $.Values.auth.existingSecret }}, key: {{ $.Values.auth.key }}}}
            {{- end }}
            {{- end }}
            {{- with .Values.admin.existingSecret }}
            - name: LARDER_CONF_ADMIN_TOKEN
              valueFrom: {secretKeyRef: {name: {{ . }}, key: {{ $.Values.admin.key }}}}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- with .Values.backup.existingSecret }}
          envFrom:
            - secretRef: {name: {{ . }}}
          {{- end }}
          ports:
            - {name: redis, containerPort: 6379}
            - {name: cluster, containerPort: 16379}
            - {name: metrics, containerPort: 9121}
            {{- if .Values.admin.tls }}
            - {name: admin, containerPort: 7380}
            {{- end }}
            {{- if .Values.primary.enabled }}
            - {name: primary, containerPort: 6380}
            {{- end }}
            {{- if .Values.sentinel.enabled }}
            - {name: sentinel, containerPort: 26379}
            {{- end }}
          {{- if .Values.safeStop.enabled }}
          lifecycle:
            preStop:
              exec:
                command: [/larder, pre-stop, --dir, /data, --log, /proc/1/fd/2, --timeout, {{ int .Values.safeStop.timeoutSeconds }}s]
          {{- end }}
          # Waiting for other nodes, loading data or restoring a backup can take any amount of time, and a node exits if it cannot
          # continue. So the probe effectively never gives up (68 years).
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 2
            failureThreshold: 1073741823
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 30 # a stuck node must not wait for its preStop hook
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 5
          resources: {{- include "larder.resources" . | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /etc/larder}
            {{- if .Values.tls.existingSecret }}
            - {name: tls, mountPath: /etc/larder-tls, readOnly: true}
            {{- if .Values.tls.clientSecret }}
            - {name: tls-client, mountPath: /etc/larder-tls-client, readOnly: true}
            {{- end }}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ $name }}}
        {{- with .Values.tls.existingSecret }}
        - name: tls
          secret: {secretName: {{ . }}}
        {{- with $.Values.tls.clientSecret }}
        - name: tls-client
          secret: {secretName: {{ . }}}
        {{- end }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.class }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
