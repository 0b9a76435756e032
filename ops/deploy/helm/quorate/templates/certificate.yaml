{{- $name := include "quorate.fullname" . -}}
{{- if .Values.tls.issuer }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ quote $name }}
  {{- include "quorate.metadata" (dict "root" .) | nindent 2 }}
spec:
  secretName: {{ include "quorate.secret" . | quote }}
  issuerRef: {{- toYaml .Values.tls.issuer | nindent 4 }}
  commonName: {{ quote $name }}
  dnsNames:
    - localhost
    - {{ quote $name }}
    - {{ $name }}.{{ .Release.Namespace }}.svc
    - "*.{{ $name }}-nodes.{{ .Release.Namespace }}.svc"
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
{{- end }}
