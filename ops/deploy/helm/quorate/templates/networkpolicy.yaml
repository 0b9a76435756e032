{{- if .Values.networkPolicy.enabled }}
# The health port needs no rule: a computer always reaches its own pods.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "quorate.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- include "quorate.selector" . | nindent 14 }}
      ports:
        - {port: client}
        {{- if not (include "quorate.schema" .) }}
        - {port: peer}
        {{- end }}
    # Backups and the controller.
    - from:
        - podSelector:
            matchLabels: {quorate.internal/client: "true"}
      ports:
        - {port: client}
    - from: {{- toYaml (.Values.networkPolicy.clients | default (list (dict "podSelector" dict))) | nindent 8 }}
      ports:
        - {port: client}
    - from: {{- toYaml (.Values.networkPolicy.monitoring | default (list (dict "podSelector" dict))) | nindent 8 }}
      ports:
        - {port: admin}
{{- end }}
