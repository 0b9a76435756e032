{{- $name := include "quorate.fullname" . -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ quote $name }}
  {{- include "quorate.metadata" (dict "root" .) | nindent 2 }}
automountServiceAccountToken: false
---
# A node asks whether its pod comes back, and whether its cluster exists.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ quote $name }}
  {{- include "quorate.metadata" (dict "root" .) | nindent 2 }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ quote $name }}]
    verbs: [get]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ print $name "-founding" | quote }}]
    verbs: [get, patch]
  {{- if not (include "quorate.schema" .) }}
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ include "quorate.nameRecord" . | quote }}]
    verbs: [get, patch]
  # A node protects its claim from pruning, since a StatefulSet's claim template cannot change. The further names are
  # for `kubectl scale`.
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    resourceNames:
      {{- range until (include "quorate.replicas" . | max 16 | int) }}
      - data-{{ $name }}-{{ . }}
      {{- end }}
    verbs: [get, patch]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ quote $name }}
  {{- include "quorate.metadata" (dict "root" .) | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ quote $name }}
subjects:
  - kind: ServiceAccount
    name: {{ quote $name }}
    namespace: {{ quote .Release.Namespace }}
