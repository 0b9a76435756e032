{{- $name := include "quorate.fullname" . -}}
{{- if .Values.backup.schedule }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}-backup
  {{- /* Backups outlive what they save. */}}
  {{- $keep := dict "helm.sh/resource-policy" "keep" "argocd.argoproj.io/sync-options" "Prune=false,Delete=false" }}
  {{- /* The claim may stay unbound until the first backup. */}}
  {{- $_ := set $keep "argocd.argoproj.io/ignore-healthcheck" "true" }}
  {{- include "quorate.metadata" (dict "root" . "annotations" $keep) | nindent 2 }}
spec:
  accessModes: [ReadWriteOnce]
  {{- with .Values.backup.className }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources:
    requests: {storage: {{ .Values.backup.size }}}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-backup
  {{- include "quorate.metadata" (dict "root" .) | nindent 2 }}
spec:
  schedule: {{ .Values.backup.schedule | quote }}
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 3600
  jobTemplate:
    spec:
      backoffLimit: 4
      # One that hangs would hold up all later ones.
      activeDeadlineSeconds: 43200
      {{- $save := list "snapshot" "save" "/backups" "--keep" (toString .Values.backup.keep) "--wait" "5m" }}
      template: {{- include "quorate.backupPod" (dict "root" . "args" $save) | nindent 8 }}
{{- /* During a restore from this claim, the job could not mount it on another host than the node's. */}}
{{- $restores := eq ((.Values.restore).claimName | default "") (print $name "-backup") }}
{{- $claim := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (print $name "-backup") }}
{{- /* The job is optional because it needs rights on Jobs, and a template sees neither those nor `--wait`. */}}
{{- if and .Values.backup.bind (not $restores) (ne (dig "status" "phase" "" $claim) "Bound") }}
---
# Most storage classes bind a claim only when a pod uses it. Without this job, `helm --wait` would wait for the first
# backup. A job cannot change, so its name follows from its pod.
{{- $pod := include "quorate.backupPod" (dict "root" . "args" (list "--version")) | fromYaml }}
{{- /* The sidecar of a service mesh would keep the pod running, and the volume attached to its host. */}}
{{- $noMesh := dict "sidecar.istio.io/inject" "false" "linkerd.io/inject" "disabled" }}
{{- $pod = mergeOverwrite $pod (dict "metadata" (dict "labels" $noMesh "annotations" $noMesh)) | toYaml }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-bind-{{ sha256sum $pod | trunc 8 }}
  {{- include "quorate.metadata" (dict "root" .) | nindent 2 }}
spec:
  template: {{- $pod | nindent 4 }}
{{- end }}
{{- end }}

{{- /* A pod that runs `quorate` with the volume of the backups. Takes `root` and `args`. */ -}}
{{- define "quorate.backupPod" -}}
{{- with .root -}}
metadata:
  {{- include "quorate.podMetadata" (dict "root" . "labels" (dict "quorate.internal/client" "true")) | nindent 2 }}
spec:
  # Each try has a pod of its own, whose log stays.
  restartPolicy: Never
  automountServiceAccountToken: false
  {{- include "quorate.podSpec" . | nindent 2 }}
  {{- with include "quorate.backupAffinity" . | fromYaml }}
  affinity: {{- toYaml . | nindent 4 }}
  {{- end }}
  containers:
    - name: backup
      image: {{ include "quorate.image" . | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args: {{ toJson $.args }}
      env: {{- include "quorate.env" (dict "root" . "own" "quorate.environment") | nindent 8 }}
      resources:
        requests: {cpu: 100m, memory: 128Mi}
        limits: {memory: 512Mi}
      securityContext: {{- include "quorate.securityContext" . | nindent 8 }}
      volumeMounts:
        - {name: backups, mountPath: /backups}
        {{- if include "quorate.secret" . }}
        - {name: tls, mountPath: /etc/quorate/tls, readOnly: true}
        {{- end }}
        {{- with .Values.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumes:
    - name: backups
      persistentVolumeClaim: {claimName: {{ include "quorate.fullname" . }}-backup}
    {{- with include "quorate.secret" . }}
    - name: tls
      secret: {secretName: {{ quote . }}, defaultMode: 0440}
    {{- end }}
    {{- with .Values.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
{{- end }}
