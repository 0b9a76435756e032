{{- $name := include "quorate.fullname" . -}}
{{- $schema := include "quorate.schema" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ quote $name }}
  {{- include "quorate.metadata" (dict "root" . "annotations" (include "quorate.place" . | fromYaml)) | nindent 2 }}
spec:
  replicas: {{ include "quorate.replicas" . }}
  serviceName: {{ $name }}-nodes
  # The initial members need each other to become ready. Updates still restart one pod after the other.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "quorate.selector" . | nindent 6 }}
  template:
    metadata:
      {{- $labels := include "quorate.selector" . | fromYaml }}
      {{- /* A new hash restarts the pods. A node reads its settings only when it starts. */}}
      {{- $annotations := dict "quorate.internal/settings" (include "quorate.settings" . | sha256sum) }}
      {{- /* Argo CD would prune pods that have no owner, as while the volumes are enlarged. */}}
      {{- $_ := set $annotations "argocd.argoproj.io/sync-options" "Prune=false,Delete=false" }}
      {{- $_ := set $annotations "argocd.argoproj.io/compare-options" "IgnoreExtraneous" }}
      {{- include "quorate.podMetadata" (dict "root" . "labels" $labels "annotations" $annotations) | nindent 6 }}
    spec:
      serviceAccountName: {{ quote $name }}
      automountServiceAccountToken: true
      terminationGracePeriodSeconds: {{ if $schema }}30{{ else }}{{ int .Values.stopSeconds }}{{ end }}
      {{- include "quorate.podSpec" . | nindent 6 }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      affinity: {{- include "quorate.affinity" . | nindent 8 }}
      topologySpreadConstraints:
        {{- with .Values.topologySpreadConstraints }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
        - maxSkew: 1
          topologyKey: {{ . }}
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "quorate.selector" $ | nindent 14 }}
        {{- end }}
        {{- end }}
      containers:
        - name: node
          image: {{ include "quorate.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          {{- if $schema }}
          args:
            - kubernetes
            - serve
            - --hosts={{ include "quorate.hosts" . }}
            - --config=/etc/quorate/quorate.toml
            - --data=/var/lib/quorate/cache
            {{- if include "quorate.namesSchema" . }}
            - --database-schema={{ $schema }}
            {{- end }}
            {{- with .Values.database.failover }}
            - --database-failover={{ . }}
            {{- end }}
            {{- with .Values.database.takeover }}
            - --takeover={{ . }}
            {{- end }}
          {{- else }}
          args:
            - kubernetes
            - node
            - --hosts={{ include "quorate.hosts" . }}
            - --founders={{ include "quorate.founders" . }}
            - --zone=$(ZONE)
            {{- if (.Values.restore).claimName }}
            - {{ print "--restore=/restore/" (.Values.restore.file | default "") | trimSuffix "/" | quote }}
            {{- end }}
          {{- end }}
          env: {{- include "quorate.env" (dict "root" . "own" "quorate.nodeEnvironment") | nindent 12 }}
          ports:
            - {name: client, containerPort: 7400}
            {{- if not $schema }}
            - {name: peer, containerPort: 7500}
            {{- end }}
            - {name: admin, containerPort: 7600}
            - {name: health, containerPort: 7700}
          # A node with much data takes a while to open it. One that hangs gets less time to stop than one that leaves.
          startupProbe:
            httpGet: {path: /livez, port: health}
            periodSeconds: 5
            failureThreshold: 240
            terminationGracePeriodSeconds: 30
          livenessProbe:
            httpGet: {path: /livez, port: health}
            periodSeconds: 15
            timeoutSeconds: 10
            failureThreshold: 4
            terminationGracePeriodSeconds: 30
          readinessProbe:
            httpGet: {path: /readyz, port: health}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 2
            {{- if $schema }}
            # An update or a drain stops the next pod once this one is ready. Clients must find it by then, and name
            # servers cache the addresses of a service for this time.
            initialDelaySeconds: 30
            {{- end }}
          {{- if not $schema }}
          lifecycle:
            preStop:
              exec:
                command: [quorate, kubernetes, leave, "--hosts={{ include "quorate.hosts" . }}"]
          {{- end }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext: {{- include "quorate.securityContext" . | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/quorate}
            - {name: settings, mountPath: /etc/quorate/quorate.toml, subPath: quorate.toml, readOnly: true}
            {{- if include "quorate.secret" . }}
            - {name: tls, mountPath: /etc/quorate/tls, readOnly: true}
            {{- end }}
            {{- if (.Values.restore).claimName }}
            - {name: restore, mountPath: /restore}
            {{- end }}
            {{- if (.Values.database).ca }}
            - {name: database, mountPath: /etc/quorate/database, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: settings
          configMap: {name: {{ quote $name }}}
        {{- with include "quorate.secret" . }}
        - name: tls
          secret: {secretName: {{ quote . }}, defaultMode: 0440}
        {{- end }}
        {{- with (.Values.restore).claimName }}
        - name: restore
          persistentVolumeClaim: {claimName: {{ quote . }}}
        {{- end }}
        {{- if $schema }}
        - name: data
          emptyDir: {}
        {{- end }}
        {{- with (.Values.database).ca }}
        - name: database
          secret:
            secretName: {{ quote .secretName }}
            # The secret may have the CA's key, too.
            items: [{key: {{ .key | default "ca.crt" | quote }}, path: ca.crt}]
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  {{- if not $schema }}
  volumeClaimTemplates:
    # Kubernetes would add the version and the kind, and Argo CD would report that as a difference.
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}
  {{- end }}

{{- define "quorate.nodeEnvironment" -}}
- name: POD
  valueFrom:
    fieldRef: {fieldPath: metadata.name}
# The service refuses connections while no pod is ready, so commands ask their own pod, too.
{{- $own := include "quorate.hosts" . | replace "{pod}" "$(POD)" }}
{{ include "quorate.environment" . | replace "://" (printf "://%s:7400," $own) }}
{{- if include "quorate.schema" . }}
- name: QUORATE_DATABASE
  valueFrom:
    secretKeyRef:
      name: {{ quote .Values.database.secretName }}
      key: {{ .Values.database.key | default "url" | quote }}
{{- if .Values.database.ca }}
- {name: PGSSLMODE, value: verify-full}
- {name: PGSSLROOTCERT, value: /etc/quorate/database/ca.crt}
{{- end }}
{{- else }}
# Kubernetes 1.35 and later copy the zone of the host to the pod.
- name: ZONE
  valueFrom:
    fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}
- name: KUBERNETES_NODE_NAME
  valueFrom:
    fieldRef: {fieldPath: spec.nodeName}
{{- end }}
{{- end }}
