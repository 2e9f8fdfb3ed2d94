{{- define "larder.name" -}}
{{- if contains .Chart.Name .Release.Name }}{{ .Release.Name | trunc 50 | trimSuffix "-" }}{{ else }}{{ printf "%s-%s" .Release.Name .Chart.Name | trunc 50 | trimSuffix "-" }}{{ end }}
{{- end }}

{{- define "larder.selector" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "larder.labels" -}}
{{ include "larder.selector" . }}
app.kubernetes.io/version: {{ include "larder.labelValue" .Chart.AppVersion }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ include "larder.labelValue" (printf "%s-%s" .Chart.Name .Chart.Version) }}
{{- end }}

{{- /* A version such as 0.11.0+4fda46fd8c4e is not a valid label. */}}
{{- define "larder.labelValue" -}}
{{ regexReplaceAll "[^A-Za-z0-9._-]" . "_" | trunc 63 | trimAll "._-" | quote }}
{{- end }}

{{- /* Merges a list of maps, so that no key is rendered twice. Later maps take precedence, also with an empty string. */}}
{{- define "larder.merge" -}}
{{- $merged := dict }}
{{- range . }}
{{- range $key, $value := . }}
{{- $_ := set $merged $key $value }}
{{- end }}
{{- end }}
{{- toYaml $merged }}
{{- end }}

{{- define "larder.serviceAccount" -}}
{{ .Values.serviceAccount.name | default (ternary (include "larder.name" .) "default" .Values.serviceAccount.create) }}
{{- end }}

{{- /*
The name of the Secret with the client password, or nothing. A new release gets a generated one. An upgrade never adds one, because
the clients do not know it.
*/}}
{{- define "larder.authSecret" -}}
{{- $generated := printf "%s-auth" (include "larder.name" .) }}
{{- if .Values.auth.existingSecret }}
{{- .Values.auth.existingSecret }}
{{- else if .Values.auth.none }}
{{- else if lookup "v1" "Secret" .Release.Namespace $generated }}
{{- $generated }}
{{- else if .Release.IsInstall }}
{{- /* Without access to the cluster, as in Argo CD, every rendering looks like an installation, and would change the password. */}}
{{- /* The pod for maintenance is rendered alone, and needs none. */}}
{{- if and .Values.cluster.existingSecret (not .Values.maintenance.volumeOf) (not (lookup "v1" "Secret" .Release.Namespace .Values.cluster.existingSecret)) }}
{{- fail "cluster.existingSecret is not visible, so a generated password could not be kept: set auth.existingSecret, or auth.none=true to run without a password" }}
{{- end }}
{{- $generated }}
{{- end }}
{{- end }}

{{- /* Helm reads numbers as floats, and would print 8000000000 as 8e+09. YAML reads yes and no as booleans. */}}
{{- define "larder.word" -}}
{{- if kindIs "float64" . }}{{ toJson . }}{{ else if kindIs "bool" . }}{{ ternary "yes" "no" . }}{{ else }}{{ . }}{{ end }}
{{- end }}

{{- /* Whether nodes require certificates from each other: "false", "optional" or "true". */}}
{{- define "larder.clusterTLS" -}}
{{ ternary (toString .Values.tls.cluster) "false" (not (empty .Values.tls.existingSecret)) }}
{{- end }}

{{- /* A change of these lines restarts the pods. */}}
{{- define "larder.conf" -}}
include /dev/shm/larder-bootstrap.conf*
protected-mode no
metrics-port 9121
cluster-join {{ include "larder.name" . }}-nodes:6379
cluster-rejoin yes
{{- if .Values.autoBalance }}
auto-balance yes
{{- end }}
{{- if .Values.followerLeases }}
follower-leases yes
{{- end }}
{{- $finalizeAfter := toString .Values.finalizeAfter }}
{{- if not (has $finalizeAfter (list "" "<nil>")) }}
finalize-after {{ eq $finalizeAfter "never" | ternary "never" (int .Values.finalizeAfter) }}
{{- end }}
{{- $prefix := ternary "" "tls-" (empty .Values.tls.existingSecret) }}
{{- if .Values.primary.enabled }}
{{ $prefix }}primary-port 6380
{{- end }}
{{- if .Values.sentinel.enabled }}
{{ $prefix }}sentinel-port 26379
{{- end }}
{{- if .Values.tls.existingSecret }}
port 0
tls-port 6379
cluster-port 16379
admin-port 7379
tls-cert-file /etc/larder-tls/tls.crt
tls-key-file /etc/larder-tls/tls.key
tls-ca-cert-file /etc/larder-tls/ca.crt
{{- if .Values.tls.clientSecret }}
tls-client-cert-file /etc/larder-tls-client/tls.crt
tls-client-key-file /etc/larder-tls-client/tls.key
{{- end }}
tls-auth-clients {{ .Values.tls.authClients }}
tls-cluster {{ ternary "no" "yes" (eq (include "larder.clusterTLS" .) "false") }}
{{- if eq (include "larder.clusterTLS" .) "optional" }}
tls-cluster-optional yes
{{- end }}
{{- end }}
{{- if has .Values.tls.authClientsUser (list "CN" "URI") }}
{{- if or (not .Values.tls.existingSecret) (eq .Values.tls.authClients "no") }}
{{- fail "tls.authClientsUser needs tls.existingSecret, and tls.authClients \"yes\" or \"optional\"" }}
{{- end }}
tls-auth-clients-user {{ .Values.tls.authClientsUser }}
{{- end }}
{{- if .Values.admin.tls }}
{{- if not (and .Values.tls.existingSecret .Values.admin.existingSecret) }}
{{- fail "admin.tls needs tls.existingSecret and admin.existingSecret" }}
{{- end }}
tls-admin-port 7380
{{- end }}
{{- with .Values.jwt }}
{{- if or .issuer .keys }}
jwt-issuer {{ required "jwt.keys needs jwt.issuer" .issuer | quote }}
jwt-audience {{ .audience | quote }}
jwt-keys {{ required "jwt.issuer needs jwt.keys" .keys | quote }}
jwt-user-claim {{ .userClaim | quote }}
{{- if .useServiceAccount }}
jwt-keys-ca-file /var/run/secrets/kubernetes.io/serviceaccount/ca.crt
jwt-keys-token-file /var/run/secrets/kubernetes.io/serviceaccount/token
{{- end }}
{{- end }}
{{- end }}
{{- with .Values.backup }}
{{- with .restoreFrom }}
restore-from {{ quote . }}
{{- end }}
{{- with .restoreAt }}
restore-at {{ quote . }}
{{- end }}
{{- if .to }}
backup-to {{ .to | quote }}
backup-interval {{ int64 .intervalSeconds }}
backup-retention {{ int64 .retentionSeconds }}
{{- with .encryptTo }}
backup-encrypt-to {{ join " " . | quote }}
{{- end }}
{{- end }}
{{- end }}
{{- with .Values.config }}
{{ . }}
{{- end }}
{{- end }}

{{- define "larder.confName" -}}
{{ include "larder.name" . }}-{{ include "larder.conf" . | sha256sum | trunc 10 }}
{{- end }}

{{- /* The defaults are not in values.yaml, because Helm would merge them with the user's values: a request of 4Gi would get a limit of 2Gi. */}}
{{- define "larder.resources" -}}
{{- $resources := deepCopy (.Values.resources | default dict) }}
{{- if not (or $resources (regexMatch "(?im)^\\s*(--)?maxmemory\\s" (printf "%s\n%s" .Values.config (join "\n" .Values.extraArgs)))) }}
{{- $resources = dict "limits" (dict "memory" "2Gi") }}
{{- end }}
{{- $requests := $resources.requests | default dict }}
{{- if not (or (hasKey $requests "cpu") (hasKey ($resources.limits | default dict) "cpu")) }}
{{- $_ := set $resources "requests" (set $requests "cpu" "250m") }}
{{- end }}
{{- toYaml $resources }}
{{- end }}
