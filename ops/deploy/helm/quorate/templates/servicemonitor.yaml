{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ .Release.Name }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  # The alerts expect the job "quorate".
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      {{- include "quorate.selector" . | nindent 6 }}
      quorate.internal/nodes: "true"
  endpoints:
    {{- range until (int (include "quorate.processes" .)) }}
    - port: admin{{ if . }}-{{ add1 . }}{{ end }}
      interval: {{ $.Values.serviceMonitor.interval }}
      {{- /* While a cluster changes to TLS, the port does not use it yet. */ -}}
      {{- with not $.Values.allowPlaintext | ternary (include "quorate.secret" $) "" }}
      scheme: https
      tlsConfig:
        serverName: {{ $.Release.Name }}.{{ $.Release.Namespace }}.svc
        ca: {secret: {name: {{ . }}, key: ca.crt}}
        cert: {secret: {name: {{ . }}, key: tls.crt}}
        keySecret: {name: {{ . }}, key: tls.key}
      {{- end }}
    {{- end }}
{{- end }}
