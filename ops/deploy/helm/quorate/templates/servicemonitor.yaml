{{- $name := include "quorate.fullname" . -}}
{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ quote $name }}
  {{- include "quorate.metadata" (dict "root" . "labels" .Values.serviceMonitor.labels) | nindent 2 }}
spec:
  # The alerts expect the job "quorate".
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      # Argo CD may overwrite the service's label app.kubernetes.io/instance.
      quorate.internal/nodes-of: {{ quote $name }}
  endpoints:
    {{- range until (int (include "quorate.processes" .)) }}
    - port: admin{{ if . }}-{{ add1 . }}{{ end }}
      interval: {{ $.Values.serviceMonitor.interval }}
      # A queue's label `namespace` is that of Quorate, not of Kubernetes.
      honorLabels: true
      # The alerts and Grafana's dashboard tell clusters apart by this label.
      relabelings:
        - action: replace
          targetLabel: quorate_cluster
          replacement: {{ printf "%s/%s" $.Release.Namespace $name | quote }}
      {{- /* While a cluster changes to TLS, the port does not use it yet. */ -}}
      {{- with not $.Values.allowPlaintext | ternary (include "quorate.secret" $) "" }}
      scheme: https
      tlsConfig:
        serverName: {{ $name }}.{{ $.Release.Namespace }}.svc
        ca: {secret: {name: {{ quote . }}, key: ca.crt}}
        cert: {secret: {name: {{ quote . }}, key: tls.crt}}
        keySecret: {name: {{ quote . }}, key: tls.key}
      {{- end }}
    {{- end }}
{{- end }}
