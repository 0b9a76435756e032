{{- $name := include "quorate.fullname" . -}}
{{- if .Values.networkPolicy.enabled }}
{{- /* For any number of processes in a pod: surplus ones need their ports while they leave. */}}
{{- $onVolumes := empty (include "quorate.schema" .) }}
{{- $client := $onVolumes | ternary "{port: 7400, endPort: 7431}" "{port: client}" }}
{{- $admin := $onVolumes | ternary "{port: 7600, endPort: 7631}" "{port: admin}" }}
# The health port needs no rule: a host always reaches its own pods.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ quote $name }}
  {{- include "quorate.metadata" (dict "root" .) | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "quorate.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- include "quorate.selector" . | nindent 14 }}
      ports:
        - {{ $client }}
        {{- if $onVolumes }}
        - {port: 7500, endPort: 7531}
        {{- else }}
        {{- /* A standby relays each connection to the same port of the active pod. */}}
        {{- range $port := include "quorate.apis" . | fromYaml }}
        - {port: {{ $port }}}
        {{- end }}
        {{- end }}
    # Backups and the controller.
    - from:
        - podSelector:
            matchLabels: {quorate.internal/client: "true"}
      ports:
        - {{ $client }}
    - from: {{- toYaml (.Values.networkPolicy.clients | default (list (dict "podSelector" dict))) | nindent 8 }}
      ports:
        - {{ $client }}
        {{- range $port := include "quorate.apis" . | fromYaml }}
        - {port: {{ $port }}{{ if $onVolumes }}, endPort: {{ add $port 31 }}{{ end }}}
        {{- end }}
    - from: {{- toYaml (.Values.networkPolicy.monitoring | default (list (dict "podSelector" dict))) | nindent 8 }}
      ports:
        - {{ $admin }}
{{- end }}
