{{- /* The ConfigMap that records the cluster's name. The path tells several clusters of one release apart. */ -}}
{{- define "quorate.nameRecord" -}}
{{ .Release.Name }}-name-{{ sha256sum .Template.BasePath | trunc 8 }}
{{- end }}

{{- /* Not empty if the cluster has run, perhaps in an earlier release. `helm template` cannot look that up. */ -}}
{{- define "quorate.isFounded" -}}
{{ dig "data" "founded" "" (lookup "v1" "ConfigMap" .Release.Namespace (print (include "quorate.fullname" .) "-founding")) }}
{{- end }}

{{- /* Refuses to rename a cluster, since its claims have its name. The new pods would refuse too, but only after Helm
has deleted the old ones. The previous name comes from a record, because Helm's account may lack the right to list
StatefulSets. */ -}}
{{- define "quorate.checkName" -}}
{{- $name := include "quorate.fullname" . }}
{{- $exists := or (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) (lookup "v1" "ConfigMap" .Release.Namespace (print $name "-founding")) }}
{{- if and .Release.IsUpgrade (not $exists) }}
{{- $record := lookup "v1" "ConfigMap" .Release.Namespace (include "quorate.nameRecord" .) }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (dig "data" "name" .Release.Name $record) }}
{{- $release := dig "annotations" "meta.helm.sh/release-name" "" .metadata }}
{{- $chart := dig "labels" "helm.sh/chart" "" .metadata }}
{{- $isOfThisChart := regexMatch (printf "^%s-[0-9]+[.]" $.Chart.Name) $chart }}
{{- if and (eq $release $.Release.Name) $isOfThisChart .spec.volumeClaimTemplates }}
{{- fail (printf "the cluster is named %s, and it would begin empty as %s: set fullnameOverride=%s, or restore a backup in a new release" .metadata.name $name .metadata.name) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- /* A size in bytes. Kubernetes rewrites sizes, such as 1.5Gi to 1536Mi. */ -}}
{{- define "quorate.bytes" -}}
{{- $units := dict "" 1 "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 }}
{{- mulf (regexFind "^[0-9.]+" .) (get $units (regexFind "[A-Za-z]*$" .)) | int64 }}
{{- end }}

{{- /* Kubernetes refuses to change a StatefulSet's claims. Says what to do instead, before anything is applied. */ -}}
{{- define "quorate.checkStorage" -}}
{{- $name := include "quorate.fullname" . }}
{{- range ((lookup "apps/v1" "StatefulSet" .Release.Namespace $name).spec).volumeClaimTemplates }}
{{- $size := .spec.resources.requests.storage }}
{{- $wanted := $.Values.storage.size }}
{{- $growth := sub (include "quorate.bytes" $wanted) (include "quorate.bytes" $size) }}
{{- $orphan := printf "run `kubectl -n %s delete statefulset %s --cascade=orphan`, which keeps the pods running, and upgrade again" $.Release.Namespace $name }}
{{- if gt $growth 0 }}
{{- fail (printf "storage.size=%s: the StatefulSet has %s, and cannot change: enlarge each claim data-%s-N, %s; see docs/run/kubernetes.md#enlarge-the-volumes" $wanted $size $name $orphan) }}
{{- else if lt $growth 0 }}
{{- fail (printf "storage.size=%s: volumes cannot shrink: keep %s; or, to change only new volumes, %s" $wanted $size $orphan) }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Refuses to give a new pod another application's claim. The pod would refuse it too, but only after Kubernetes has
mounted the volume, which can change the group of its files. */ -}}
{{- define "quorate.checkClaims" -}}
{{- if not (include "quorate.schema" .) }}
{{- $name := include "quorate.fullname" . }}
{{- $running := dig "spec" "replicas" 0 (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) }}
{{- range untilStep (int $running) (int (include "quorate.replicas" .)) 1 }}
{{- with (lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-%d" $name .)).metadata }}
{{- if not (or (eq (dig "labels" "app.kubernetes.io/name" "" .) "quorate") (dig "annotations" "quorate.internal/served" "" .)) }}
{{- fail (printf "the claim %s may belong to another application: give the cluster another name, or label the claim app.kubernetes.io/name=quorate to use it" .name) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Refuses a new request for a restore before it shrinks or stops a running cluster. */ -}}
{{- define "quorate.checkRestore" -}}
{{- $name := include "quorate.fullname" . }}
{{- $restore := .Values.restore | default dict }}
{{- if $restore.claimName }}
{{- $pod := (((lookup "apps/v1" "StatefulSet" .Release.Namespace $name).spec).template).spec }}
{{- if include "quorate.isFounded" . }}
{{- $volume := dict "name" "restore" "persistentVolumeClaim" (dict "claimName" $restore.claimName) }}
{{- $flag := print "--restore=/restore/" ($restore.file | default "") | trimSuffix "/" }}
{{- if not (and $pod (has $volume $pod.volumes) (has $flag (first $pod.containers).args)) }}
{{- fail (printf "restore.claimName=%s: the cluster %s already has data: restore under another name, or remove restore from the values; to delete that data, see docs/run/kubernetes.md#uninstall" $restore.claimName $name) }}
{{- end }}
{{- end }}
{{- else if $restore.file }}
{{- fail "restore.file needs restore.claimName, the claim that has the file" }}
{{- end }}
{{- end }}
