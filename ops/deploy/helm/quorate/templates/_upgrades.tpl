{{- /* The ConfigMap that records an overridden name. The path tells several clusters of one release apart. */ -}}
{{- define "quorate.nameRecord" -}}
{{ .Release.Name }}-name-{{ sha256sum .Template.BasePath | trunc 8 }}
{{- end }}

{{- /* Refuses to rename a cluster, since its claims have its name. `helm template` cannot look that up. The former
name comes from a record, because Helm's account may lack the right to list StatefulSets. */ -}}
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

{{- /* Uninstalling deletes the record that a cluster exists. If none of the pods that bootstrap has its volume, they
would start an empty cluster beside the data of the other pods. */ -}}
{{- define "quorate.checkClaims" -}}
{{- $founders := int (include "quorate.founders" .) }}
{{- $replicas := int (include "quorate.replicas" .) }}
{{- if and .Values.protectClaims .Release.IsInstall (gt $replicas $founders) (not (include "quorate.schema" .)) }}
{{- $prefix := printf "data-%s-" (include "quorate.fullname" .) }}
{{- $kept := list }}
{{- range until $replicas }}
{{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (print $prefix .) }}{{ $kept = append $kept . }}{{ end }}
{{- end }}
{{- if ge (first $kept | default 0) $founders }}
{{- fail (printf "the claim %s%d is left from a cluster whose first claims are gone, so a second, empty cluster would start: see docs/run/recover.md#when-a-quorum-is-lost, or delete all claims %sN" $prefix (first $kept) $prefix) }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Refuses a new request for a restore before it shrinks or stops a running cluster. */ -}}
{{- define "quorate.checkRestore" -}}
{{- $name := include "quorate.fullname" . }}
{{- $restore := .Values.restore | default dict }}
{{- if $restore.claimName }}
{{- $pod := (((lookup "apps/v1" "StatefulSet" .Release.Namespace $name).spec).template).spec }}
{{- if and $pod ((lookup "v1" "ConfigMap" .Release.Namespace (print $name "-founding")).data).founded }}
{{- $volume := dict "name" "restore" "persistentVolumeClaim" (dict "claimName" $restore.claimName) }}
{{- $flag := print "--restore=/restore/" ($restore.file | default "") | trimSuffix "/" }}
{{- if not (and (has $volume $pod.volumes) (has $flag (first $pod.containers).args)) }}
{{- fail (printf "restore.claimName=%s: the cluster %s already has data: restore under another name, or remove restore from the values" $restore.claimName $name) }}
{{- end }}
{{- end }}
{{- else if $restore.file }}
{{- fail "restore.file needs restore.claimName, the claim that has the file" }}
{{- end }}
{{- end }}
