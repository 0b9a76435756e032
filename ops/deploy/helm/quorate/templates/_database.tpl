{{- /* Refuses values that do not apply with a database, or without one. */ -}}
{{- define "quorate.checkDatabase" -}}
{{- if include "quorate.schema" . }}
{{- if hasPrefix "pg_" (include "quorate.schema" .) }}
{{- fail (printf "database.schema %s: PostgreSQL reserves names that begin with pg_" .Values.database.schema) }}
{{- end }}
{{- $misfit := "%s does not apply to a cluster on a database, since %s: leave it out" }}
{{- if or (.Values.storage).className (ne ((.Values.storage).size | default "10Gi") "10Gi") }}
{{- fail (printf $misfit "storage" "its pods claim no volumes") }}
{{- end }}
{{- if ne (int (.Values.stopSeconds | default 3600)) 3600 }}
{{- fail (printf $misfit "stopSeconds" "its pods have no data to move") }}
{{- end }}
{{- if (.Values.restore).claimName }}
{{- fail (printf $misfit "restore" "`quorate snapshot restore --database` fills the database before the cluster starts") }}
{{- end }}
{{- if (.Values.settings).replicas }}
{{- fail (printf $misfit "settings.replicas" "the database keeps the only copy") }}
{{- end }}
{{- if (.Values.settings).leaders }}
{{- fail (printf $misfit "settings.leaders" "one process leads all groups") }}
{{- end }}
{{- if (.Values.settings).processes }}
{{- fail (printf $misfit "settings.processes" "one process does all the work") }}
{{- end }}
{{- else }}
{{- range $name, $value := .Values.database }}
{{- if $value }}
{{- fail (printf "database.%s needs database.secretName: name the secret with the database's URL" $name) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- /* The annotation that records where the data of a cluster on a database is. */ -}}
{{- define "quorate.place" -}}
{{- with include "quorate.schema" . }}quorate.internal/database-schema: {{ quote . }}{{ end }}
{{- end }}

{{- /* Not empty if the values or the running pods name the schema. Otherwise the pods take the default schema only if
no other cluster is there. */ -}}
{{- define "quorate.namesSchema" -}}
{{- $pod := (((lookup "apps/v1" "StatefulSet" .Release.Namespace (include "quorate.fullname" .)).spec).template).spec }}
{{- if or .Values.database.schema (and $pod (has "--database-schema=quorate" (first $pod.containers).args)) }}true{{ end }}
{{- end }}

{{- /* Refuses values that would leave the cluster's data behind. The new pods would refuse too, but only after an old
one has stopped. */ -}}
{{- define "quorate.checkPlace" -}}
{{- $name := include "quorate.fullname" . }}
{{- $wanted := include "quorate.schema" . }}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $former := $set | default (lookup "v1" "ConfigMap" .Release.Namespace $name) }}
{{- $schema := get (($former.metadata).annotations | default dict) "quorate.internal/database-schema" }}
{{- $move := "move the data to a new cluster with `quorate snapshot save` and `quorate snapshot restore`" }}
{{- $onVolumes := "the cluster's data is on volumes, and it would begin empty with a database" }}
{{- $claim := printf "data-%s-0" $name }}
{{- if eq $schema $wanted }}
{{- else if $schema }}
{{- $place := empty $wanted | ternary "volumes" (print "the schema " $wanted) }}
{{- fail (printf "the cluster's data is in the schema %s of a database, and it would begin empty with %s: undo the change, or %s" $schema $place $move) }}
{{- else if $set }}
{{- fail (printf "%s: undo the change, or %s" $onVolumes $move) }}
{{- else if lookup "v1" "PersistentVolumeClaim" .Release.Namespace $claim }}
{{- fail (printf "%s: %s; to keep the name, then delete the claim %s and its siblings" $onVolumes $move $claim) }}
{{- end }}
{{- end }}
