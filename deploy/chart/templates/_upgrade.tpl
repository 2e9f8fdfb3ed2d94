{{- define "larder.storage" -}}
{{ .Values.storage.size }}{{ with .Values.storage.class }} of class {{ . }}{{ end }}
{{- end }}

{{- /* Not empty if all pods of the given StatefulSet have its latest revision. */}}
{{- define "larder.isRolledOut" -}}
{{- if and (eq (int .metadata.generation) (int .status.observedGeneration)) (eq (toString .status.currentRevision) (toString .status.updateRevision)) }}true{{ end }}
{{- end }}

{{- /* Refuses changes that a rollout cannot make, before Helm has changed anything. It needs access to the cluster. */}}
{{- define "larder.checkUpgrade" -}}
{{- $name := include "larder.name" . }}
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
{{- fail "nodes with and without tls.cluster cannot talk to each other. First upgrade with tls.existingSecret and tls.cluster=optional, wait for the rollout, and then upgrade again: see docs/kubernetes.md" }}
{{- else if not (include "larder.isRolledOut" $set) }}
{{- fail (printf "the rollout with tls.cluster=optional has not finished. Wait for \"kubectl -n %s rollout status statefulset %s\"" $.Release.Namespace $name) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
