{{- define "larder.storage" -}}
{{ .Values.storage.size }}{{ with .Values.storage.class }} of class {{ . }}{{ end }}
{{- end }}

{{- /* Not empty if all pods of the given StatefulSet have its latest revision. */}}
{{- define "larder.isRolledOut" -}}
{{- if and (eq (int .metadata.generation) (int .status.observedGeneration)) (eq (toString .status.currentRevision) (toString .status.updateRevision)) }}true{{ end }}
{{- end }}

{{- /* Not empty if image.tag names a release before 0.7.0, which lacks some of the directives and commands that the chart uses. */}}
{{- define "larder.imageIsOld" -}}
{{- if regexMatch "^v?0\\.[1-6]($|\\D)" (toString .Values.image.tag) }}true{{ end }}
{{- end }}

{{- /* The file that pods of charts before 0.7.0 read. It stays unchanged until they are gone, if the cluster is accessible. */}}
{{- define "larder.earlierConf" -}}
{{- $name := include "larder.name" . }}
{{- $config := lookup "v1" "ConfigMap" .Release.Namespace $name }}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if not $config }}
{{- printf "cluster-expect %d\n%s\n" (int .Values.replicas) (include "larder.conf" .) }}
{{- else if not (and (dig "metadata" "annotations" "larder/replicas" "" $set) (include "larder.isRolledOut" $set)) }}
{{- dig "data" "larder.conf" "" $config }}
{{- end }}
{{- end }}

{{- /* Refuses changes that a rollout cannot make, before Helm has changed anything. It needs access to the cluster. */}}
{{- define "larder.checkUpgrade" -}}
{{- $name := include "larder.name" . }}
{{- if and (include "larder.imageIsOld" .) (or .Values.users.existingSecret (eq .Values.storage.whenScaled "Delete")) }}
{{- fail "users.existingSecret and storage.whenScaled need an image of release 0.7.0 or later" }}
{{- end }}
{{- with $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $storage := include "larder.storage" $ }}
{{- $oldStorage := dig "metadata" "annotations" "larder/storage" $storage $set }}
{{- if ne $storage $oldStorage }}
{{- fail (printf "storage cannot change from %s to %s in place. Resize the volume claims, run \"kubectl -n %s delete statefulset %s --cascade=orphan\", and upgrade again: see docs/kubernetes.md" $oldStorage $storage $.Release.Namespace $name) }}
{{- end }}

{{- /* Charts before 0.5.0 did not set the annotation. */}}
{{- $conf := dig "data" "larder.conf" "" (lookup "v1" "ConfigMap" $.Release.Namespace $name) }}
{{- $oldTLS := dig "metadata" "annotations" "larder/cluster-tls" (toString (contains "\ntls-cluster yes" $conf)) $set }}
{{- $tls := include "larder.clusterTLS" $ }}
{{- if and (ne $tls $oldTLS) (ne $tls "optional") (gt (int $set.spec.replicas) 1) }}
{{- if ne $oldTLS "optional" }}
{{- fail "nodes with and without TLS cannot talk to each other. First upgrade with tls.existingSecret and tls.cluster=optional, wait for the rollout, and then upgrade again: see docs/kubernetes.md" }}
{{- else if not (include "larder.isRolledOut" $set) }}
{{- fail (printf "the rollout with tls.cluster=optional has not finished. Wait for \"kubectl -n %s rollout status statefulset %s\"" $.Release.Namespace $name) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
