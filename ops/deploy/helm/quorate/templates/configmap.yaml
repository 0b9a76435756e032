{{- $name := include "quorate.fullname" . -}}
{{- include "quorate.check" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  {{- include "quorate.metadata" (dict "root" . "annotations" (include "quorate.place" . | fromYaml)) | nindent 2 }}
data:
  quorate.toml: |
    {{- include "quorate.settings" . | trim | nindent 4 }}
{{- if not (include "quorate.schema" .) }}
---
# The nodes record here that the cluster exists.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-founding
  {{- include "quorate.metadata" (dict "root" .) | nindent 2 }}
{{- if ne $name .Release.Name }}
---
# A later upgrade reads this name, and refuses to change it.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "quorate.nameRecord" . }}
  {{- include "quorate.metadata" (dict "root" .) | nindent 2 }}
data:
  name: {{ $name | quote }}
{{- end }}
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
