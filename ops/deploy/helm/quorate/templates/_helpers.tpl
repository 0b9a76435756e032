{{- /* The name of the objects. By default that of the release. */ -}}
{{- define "quorate.fullname" -}}
{{- if .Values.fullnameOverride }}{{ .Values.fullnameOverride }}
{{- else if contains (.Values.nameOverride | default "") .Release.Name }}{{ .Release.Name }}
{{- else }}{{ .Release.Name }}-{{ .Values.nameOverride }}
{{- end }}
{{- end }}

{{- define "quorate.selector" -}}
{{ dict "app.kubernetes.io/name" "quorate" "app.kubernetes.io/instance" (include "quorate.fullname" .) | toYaml }}
{{- end }}

{{- define "quorate.labels" -}}
{{ include "quorate.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" | trunc 63 | trimAll "-_." }}
{{- end }}

{{- /* An object's metadata, except its name. Takes `root`, and optionally more `labels` and `annotations`. */ -}}
{{- define "quorate.metadata" -}}
{{- $labels := merge dict (.labels | default dict) (include "quorate.labels" .root | fromYaml) -}}
namespace: {{ quote .root.Release.Namespace }}
labels: {{- merge $labels (.root.Values.commonLabels | default dict) | toYaml | nindent 2 }}
{{- with merge dict (.annotations | default dict) (.root.Values.commonAnnotations | default dict) }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- define "quorate.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{- /* The secret with the certificates; empty without TLS. */ -}}
{{- define "quorate.secret" -}}
{{- if .Values.tls.secretName }}{{ .Values.tls.secretName }}{{ else if .Values.tls.issuer }}{{ include "quorate.fullname" . }}-tls{{ end }}
{{- end }}

{{- /* The schema with the cluster's data; empty if the data is on volumes. */ -}}
{{- define "quorate.schema" -}}
{{- if (.Values.database).secretName }}{{ .Values.database.schema | default "quorate" }}{{ end }}
{{- end }}

{{- define "quorate.replicas" -}}
{{- if not (kindIs "invalid" .Values.replicas) }}{{ int .Values.replicas }}{{ else if include "quorate.schema" . }}2{{ else }}3{{ end }}
{{- end }}

{{- /* The number of initial members. It does not change when a larger cluster is scaled, so no pod restarts. */ -}}
{{- define "quorate.founders" -}}
{{- if ge (int (include "quorate.replicas" .)) 3 }}3{{ else }}1{{ end }}
{{- end }}

{{- define "quorate.processes" -}}
{{ int ((.Values.settings).processes | default 1) }}
{{- end }}

{{- define "quorate.hosts" -}}
{pod}.{{ include "quorate.fullname" . }}-nodes.{{ .Release.Namespace }}.svc
{{- end }}

{{- /* Lets `quorate` in a container find the cluster. */ -}}
{{- define "quorate.environment" -}}
{{- if include "quorate.secret" . -}}
- {name: QUORATE_URL, value: "quorates://{{ include "quorate.fullname" . }}.{{ .Release.Namespace }}.svc:7400"}
- {name: QUORATE_TLS_CA, value: /etc/quorate/tls/ca.crt}
- {name: QUORATE_TLS_CERT, value: /etc/quorate/tls/tls.crt}
- {name: QUORATE_TLS_KEY, value: /etc/quorate/tls/tls.key}
{{- else -}}
- {name: QUORATE_URL, value: "quorate://{{ include "quorate.fullname" . }}.{{ .Release.Namespace }}.svc:7400"}
{{- end }}
{{- end }}

{{- define "quorate.check" -}}
{{- range $name := list "grpc" "etcd" }}
{{- if hasKey ($.Values.settings | default dict) $name }}
{{- fail (printf "settings.%s: the chart chooses the address, since the service and the network policy need it too; turn the port on with apis.%s=true" $name $name) }}
{{- end }}
{{- end }}
{{- if hasKey (.Values.settings | default dict) "reseal" }}
{{- fail "settings.reseal no longer exists, since nodes accept every edit of a state machine: remove it" }}
{{- end }}
{{- $name := include "quorate.fullname" . }}
{{- if gt (len $name) 45 }}
{{- fail (printf "the name %s has %d characters, and names of pods leave room for 45: choose a shorter release name or fullnameOverride" $name (len $name)) }}
{{- end }}
{{- if contains "." $name }}
{{- fail (printf "the name %s has a dot, which Kubernetes forbids in the name of a Service: choose another release name, or set fullnameOverride=%s" $name (replace "." "-" $name)) }}
{{- end }}
{{- if and (regexMatch "^[0-9]" $name) (semverCompare "<1.36.0-0" .Capabilities.KubeVersion.Version) }}
{{- fail (printf "the name %s begins with a digit, which Kubernetes before 1.36 forbids in the name of a Service: choose another release name, or set fullnameOverride" $name) }}
{{- end }}
{{- if and (eq $name "kubernetes") (not (include "quorate.schema" .)) }}
{{- fail "a Service named kubernetes would hide the API server from the pods: choose another release name, or set fullnameOverride" }}
{{- end }}
{{- if and .Values.tls.secretName .Values.tls.issuer }}
{{- fail "tls.secretName and tls.issuer exclude each other: the issuer creates a secret of its own" }}
{{- end }}
{{- if not (or (include "quorate.secret" .) .Values.allowPlaintext) }}
{{- fail "traffic would not be encrypted: set tls.secretName or tls.issuer.name, or allow it with allowPlaintext=true" }}
{{- end }}
{{- include "quorate.checkDatabase" . }}
{{- include "quorate.checkName" . }}
{{- include "quorate.checkPlace" . }}
{{- include "quorate.checkStorage" . }}
{{- include "quorate.checkClaims" . }}
{{- include "quorate.checkRestore" . }}
{{- if and (.Values.restore).claimName (ne (int .Values.replicas) 1) }}
{{- fail "restore.claimName needs replicas=1: one node restores the backup, and others join it when you scale up" }}
{{- end }}
{{- $copies := int ((.Values.settings).replicas | default 1) }}
{{- $founders := int (include "quorate.founders" .) }}
{{- /* For `helm template`, every run is an installation, also one that stops a cluster. */}}
{{- $starts := and .Release.IsInstall (ne (include "quorate.replicas" .) "0") }}
{{- if and $starts (not (.Values.restore).claimName) (gt $copies $founders) }}
{{- fail (printf "settings.replicas=%d: a group cannot start with more replicas than the cluster has initial members, here %d: leave it out, and each group gets 3 replicas once there are 3 pods; an existing cluster keeps its number" $copies $founders) }}
{{- end }}
{{- end }}

{{/* The ports of the optional APIs that are on, by the names of their settings. */}}
{{- define "quorate.apis" -}}
{{- if (.Values.apis).etcd }}
etcd: 2379
{{- end }}
{{- if (.Values.apis).grpc }}
grpc: 7800
{{- end }}
{{- end }}
