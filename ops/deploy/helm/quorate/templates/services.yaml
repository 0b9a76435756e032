{{- $name := include "quorate.fullname" . -}}
# Clients connect here first, and learn the nodes' own addresses.
apiVersion: v1
kind: Service
metadata:
  name: {{ quote $name }}
  {{- include "quorate.metadata" (dict "root" .) | nindent 2 }}
spec:
  {{- if include "quorate.schema" . }}
  # Any pod may take over, so clients need all addresses. These must outlast an outage of the database, during which
  # no pod is ready.
  clusterIP: None
  publishNotReadyAddresses: true
  {{- end }}
  selector: {{- include "quorate.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 7400, targetPort: client}
    {{- range $key, $port := include "quorate.apis" . | fromYaml }}
    - {name: {{ $key }}, port: {{ $port }}, targetPort: {{ $port }}}
    {{- end }}
---
# The nodes' own addresses.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  {{- $labels := dict "quorate.internal/nodes" "true" "quorate.internal/nodes-of" $name }}
  {{- include "quorate.metadata" (dict "root" . "labels" $labels) | nindent 2 }}
spec:
  clusterIP: None
  # Nodes need each other before they are ready.
  publishNotReadyAddresses: true
  selector: {{- include "quorate.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 7400, targetPort: client}
    {{- if not (include "quorate.schema" .) }}
    - {name: peer, port: 7500, targetPort: peer}
    {{- end }}
    - {name: admin, port: 7600, targetPort: admin}
    {{- range untilStep 1 (int (include "quorate.processes" .)) 1 }}
    - {name: admin-{{ add1 . }}, port: {{ add 7600 . }}, targetPort: {{ add 7600 . }}}
    {{- end }}
