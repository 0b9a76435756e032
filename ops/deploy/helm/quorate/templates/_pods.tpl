{{- /* The parts that the pods of nodes and of backups share. Any value may be missing: `helm upgrade --reuse-values`
takes the defaults of the previous chart. */ -}}

{{- /* Takes `root`, and the chart's own `labels` and `annotations`, which values cannot override. */ -}}
{{- define "quorate.podMetadata" -}}
{{- $values := .root.Values -}}
{{- $given := merge dict ($values.podLabels | default dict) ($values.commonLabels | default dict) -}}
{{- /* With the labels of the selector, a backup's pod would count as a node. */ -}}
labels: {{- merge .labels (omit $given "app.kubernetes.io/name") | toYaml | nindent 2 }}
{{- with merge (.annotations | default dict) ($values.podAnnotations | default dict) }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- define "quorate.podSpec" -}}
securityContext:
  {{- with .Values.podSecurityContext }}
  {{- toYaml . | nindent 2 }}
  {{- else }}
  fsGroup: 7400
  fsGroupChangePolicy: OnRootMismatch
  runAsGroup: 7400
  runAsNonRoot: true
  runAsUser: 7400
  seccompProfile: {type: RuntimeDefault}
  {{- end }}
{{- range $field := list "imagePullSecrets" "tolerations" "priorityClassName" }}
{{- with get $.Values $field }}
{{ dict $field . | toYaml }}
{{- end }}
{{- end }}
{{- end }}

{{- define "quorate.securityContext" -}}
{{- with .Values.securityContext }}
{{- toYaml . }}
{{- else -}}
allowPrivilegeEscalation: false
capabilities: {drop: [ALL]}
readOnlyRootFilesystem: true
{{- end }}
{{- end }}

{{- /* An existing release keeps its mode, since its pods may share a host, and their volumes may be local. The mode is
recorded in the ConfigMap that outlives the StatefulSet. Release 1.3 recorded none, and its default was "preferred". */ -}}
{{- define "quorate.separateHosts" -}}
{{- $name := include "quorate.fullname" . }}
{{- if .Values.separateHosts }}{{ .Values.separateHosts }}
{{- else }}
{{- with lookup "v1" "ConfigMap" .Release.Namespace (print $name "-founding") | default (lookup "v1" "ConfigMap" .Release.Namespace $name) }}
{{- dig "annotations" "quorate.internal/separate-hosts" "preferred" .metadata }}
{{- else }}required
{{- end }}
{{- end }}
{{- end }}

{{- /* The given affinity, plus the rule that keeps nodes on different hosts. Spread constraints are not enough: the
scheduler skips them all for a host without a zone label. */ -}}
{{- define "quorate.affinity" -}}
{{- $affinity := deepCopy (.Values.affinity | default dict) }}
{{- $rules := $affinity.podAntiAffinity | default dict }}
{{- $nodes := dict "matchLabels" (include "quorate.selector" . | fromYaml) }}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $nodes }}
{{- $mode := include "quorate.separateHosts" . }}
{{- $rule := eq $mode "required" | ternary $term (dict "weight" 100 "podAffinityTerm" $term) }}
{{- $field := print $mode "DuringSchedulingIgnoredDuringExecution" }}
{{- $_ := set $rules $field (append (get $rules $field | default list) $rule) }}
{{- set $affinity "podAntiAffinity" $rules | toYaml }}
{{- end }}

{{- /* A rule that keeps the nodes apart could leave no host for a backup. It only prefers the hosts of nodeSelector,
since its volume may already be bound elsewhere. */ -}}
{{- define "quorate.backupAffinity" -}}
{{- $affinity := omit (deepCopy (.Values.affinity | default dict)) "podAntiAffinity" }}
{{- $terms := list }}
{{- range $key, $value := .Values.nodeSelector }}
{{- $terms = append $terms (dict "key" $key "operator" "In" "values" (list $value)) }}
{{- end }}
{{- if $terms }}
{{- $rules := $affinity.nodeAffinity | default dict }}
{{- $field := "preferredDuringSchedulingIgnoredDuringExecution" }}
{{- $rule := dict "weight" 100 "preference" (dict "matchExpressions" $terms) }}
{{- $_ := set $affinity "nodeAffinity" (set $rules $field (append (get $rules $field | default list) $rule)) }}
{{- end }}
{{- toYaml $affinity }}
{{- end }}

{{- /* The variables of the template `own`, then extraEnv, which replaces those of the same name. Takes `root`. */ -}}
{{- define "quorate.env" -}}
{{- $extra := .root.Values.extraEnv | default list }}
{{- $replaced := list }}
{{- range $extra }}{{ $replaced = append $replaced .name }}{{ end }}
{{- $kept := list }}
{{- range include .own .root | fromYamlArray }}
{{- if not (has .name $replaced) }}{{ $kept = append $kept . }}{{ end }}
{{- end }}
{{- concat $kept $extra | toYaml }}
{{- end }}
