{{- $name := include "larder.name" . }}
{{- $clusterSecret := .Values.cluster.existingSecret | default (printf "%s-cluster" $name) }}
{{- $annotations := dict "kubectl.kubernetes.io/default-container" "larder" "prometheus.io/scrape" "true" "prometheus.io/port" "9121" }}
{{- include "larder.checkUpgrade" . }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "larder.labels" . | nindent 4 }}
  annotations:
    larder/replicas: {{ int .Values.replicas | quote }}
    larder/storage: {{ include "larder.storage" . | quote }}
    larder/cluster-tls: {{ include "larder.clusterTLS" . | quote }}
spec:
  replicas: {{ int .Values.replicas }}
  serviceName: {{ $name }}-nodes
  # A node becomes ready only with a quorum, so pods cannot start in order. The preStop hook keeps rollouts safe.
  podManagementPolicy: Parallel
  {{- if has "Delete" (list .Values.storage.whenDeleted .Values.storage.whenScaled) }}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: {{ .Values.storage.whenDeleted }}, whenScaled: {{ .Values.storage.whenScaled }}}
  {{- end }}
  selector:
    matchLabels: {{- include "larder.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "larder.merge" (list (include "larder.labels" . | fromYaml) .Values.podLabels (include "larder.selector" . | fromYaml)) | nindent 8 }}
      annotations: {{- include "larder.merge" (list $annotations .Values.podAnnotations) | nindent 8 }}
    spec:
      automountServiceAccountToken: {{ or .Values.safeStop.enabled .Values.jwt.useServiceAccount }}
      terminationGracePeriodSeconds: {{ add 300 (ternary (int .Values.safeStop.timeoutSeconds) 0 .Values.safeStop.enabled) }}
      {{- include "larder.podSettings" . | nindent 6 }}
      {{- with include "larder.affinity" . | fromYaml }}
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
      {{- if or .Values.safeStop.enabled .Values.extraInitContainers }}
      initContainers:
        {{- with .Values.extraInitContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- if .Values.safeStop.enabled }}
        # Raises cluster-expect to the actual number of pods, which "kubectl scale" may have changed. The containers share /dev/shm;
        # an emptyDir would make "kubectl drain" refuse to evict the pod.
        - name: pre-start
          {{- include "larder.containerSettings" . | nindent 10 }}
          command: [/larder, pre-start, --dir, /data, --out, /dev/shm/larder-bootstrap.conf]
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          resources: {{- include "larder.resources" . | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /data}
        {{- end }}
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
            # This pod's cluster-expect. The wildcard makes the file optional.
            - name: LARDER_CONF_INCLUDE
              value: /etc/larder-bootstrap/$(POD).conf*
            {{- if .Values.shutdownDelaySeconds }}
            - name: LARDER_CONF_SHUTDOWN_DELAY
              value: {{ int .Values.shutdownDelaySeconds | quote }}
            {{- end }}
            {{- if .Values.users.existingSecret }}
            - {name: LARDER_CONF_ACLFILE, value: /etc/larder-users/users.acl}
            - {name: LARDER_CONF_ACLFILE_WATCH, value: "yes"}
            {{- end }}
            {{- if .Values.backup.identitySecret }}
            - {name: LARDER_BACKUP_IDENTITY, value: /etc/larder-identity/key.txt}
            {{- end }}
            # Secrets are passed in the environment, because ps shows arguments.
            - name: LARDER_CONF_CLUSTER_SECRET
              valueFrom: {secretKeyRef: {name: {{ $clusterSecret }}, key: {{ .Values.cluster.key }}}}
            - name: LARDER_CONF_CLUSTER_SECRET_PREVIOUS
              valueFrom: {secretKeyRef: {name: {{ $clusterSecret }}, key: {{ .Values.cluster.key }}-previous, optional: true}}
            {{- with $secret := include "larder.authSecret" . }}
            {{- range list "LARDER_CONF_REQUIREPASS" "REDISCLI_AUTH" }} # the second is for redis-cli in the container
            - name: {{ . }}
              valueFrom: {secretKeyRef: {name: {{ $secret }}, key: {{ $.Values.auth.key }}}}
            {{- end }}
            - name: LARDER_CONF_REQUIREPASS_PREVIOUS
              valueFrom: {secretKeyRef: {name: {{ . }}, key: {{ $.Values.auth.key }}-previous, optional: true}}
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
            periodSeconds: 2
            failureThreshold: 7
            timeoutSeconds: 5
          resources: {{- include "larder.resources" . | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /etc/larder}
            - {name: bootstrap-release, mountPath: /etc/larder-bootstrap, readOnly: true}
            {{- if .Values.users.existingSecret }}
            - {name: declared-users, mountPath: /etc/larder-users, readOnly: true}
            {{- end }}
            {{- if .Values.backup.identitySecret }}
            - {name: backup-identity, mountPath: /etc/larder-identity, readOnly: true}
            {{- end }}
            {{- if .Values.tls.existingSecret }}
            - {name: tls, mountPath: /etc/larder-tls, readOnly: true}
            {{- if .Values.tls.clientSecret }}
            - {name: tls-client, mountPath: /etc/larder-tls-client, readOnly: true}
            {{- end }}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
        {{- with .Values.extraContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ include "larder.confName" . }}}
        - name: bootstrap-release
          configMap: {name: {{ $name }}}
        {{- with .Values.users.existingSecret }}
        - name: declared-users
          secret: {secretName: {{ . }}, items: [{key: {{ $.Values.users.key }}, path: users.acl}]}
        {{- end }}
        {{- with .Values.backup.identitySecret }}
        - name: backup-identity
          secret: {secretName: {{ . }}}
        {{- end }}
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
