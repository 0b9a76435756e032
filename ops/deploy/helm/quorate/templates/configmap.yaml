{{- $name := include "quorate.fullname" . -}}
{{- include "quorate.check" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ quote $name }}
  {{- include "quorate.metadata" (dict "root" . "annotations" (include "quorate.place" . | fromYaml)) | nindent 2 }}
data:
  quorate.toml: |
    {{- include "quorate.settings" . | trim | nindent 4 }}
---
# The nodes record here that the cluster exists. The record outlives the release, as the data does.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-founding
  {{- $annotations := dict "helm.sh/resource-policy" "keep" "argocd.argoproj.io/sync-options" "Prune=false,Delete=false,Replace=false" }}
  {{- $_ := set $annotations "argocd.argoproj.io/compare-options" "IgnoreExtraneous" }}
  {{- $_ := set $annotations "quorate.internal/separate-hosts" (include "quorate.separateHosts" .) }}
  {{- if not (include "quorate.schema" .) }}
  {{- $_ := set $annotations "quorate.internal/name-record" (include "quorate.nameRecord" .) }}
  {{- end }}
  {{- include "quorate.metadata" (dict "root" . "annotations" $annotations) | nindent 2 }}
{{- if not (include "quorate.schema" .) }}
---
# A later upgrade reads this name, and refuses to change it. The nodes add the name under which they have served.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "quorate.nameRecord" . | quote }}
  {{- include "quorate.metadata" (dict "root" . "annotations" (dict "argocd.argoproj.io/sync-options" "Replace=false")) | nindent 2 }}
data:
  name: {{ $name | quote }}
{{- end }}

{{- define "quorate.settings" -}}
{{- if include "quorate.schema" . }}
listen = "[::]:7400"
admin = "[::]:7600"
health = "[::]:7700"
{{- else }}
listen = "0.0.0.0:7400"
peer = "0.0.0.0:7500"
admin = "0.0.0.0:7600"
health = "0.0.0.0:7700"
{{- end }}
{{- range $key, $port := include "quorate.apis" . | fromYaml }}
{{ $key }} = "{{ empty (include "quorate.schema" $) | ternary "0.0.0.0" "[::]" }}:{{ $port }}"
{{- end }}
{{- if include "quorate.secret" . }}
tls-cert = "/etc/quorate/tls/tls.crt"
tls-key = "/etc/quorate/tls/tls.key"
tls-ca = "/etc/quorate/tls/ca.crt"
{{- end }}
{{- if .Values.allowPlaintext }}
allow-plaintext = true
{{- end }}
{{- range $key, $value := .Values.settings }}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- end }}
