# docs/run/controller.md explains how to install and use the controller.

# Whether one controller looks after the resources of all namespaces. By default it looks after those in the release's
# own namespace. Do not install both: two controllers would look after the same resources.
allNamespaces: false

# The objects are named fullnameOverride, or RELEASE-nameOverride, or by default RELEASE.
nameOverride: ""
fullnameOverride: ""

# One of them works, and another one takes over when it fails.
replicas: 2

image:
  repository: quorate
  # Default: the chart's appVersion. Clusters that name no image run this one, too.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# For clusters with TLS: a secret with tls.crt, tls.key and ca.crt, whose certificate the clusters accept.
tls:
  secretName: ""

logLevel: info
resources:
  requests: {cpu: 50m, memory: 96Mi}
  limits: {memory: 256Mi}
nodeSelector: {}
tolerations: []
affinity: {}
topologySpreadConstraints: []
priorityClassName: ""

# For all objects. Pods get the labels, too.
commonLabels: {}
commonAnnotations: {}
podLabels: {}
podAnnotations: {}

# As env, volumes and volumeMounts in a pod.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# A given context replaces the default, which is user and group 7400 with the runtime's seccomp profile. Where the
# platform assigns the ids, as OpenShift does, set {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}.
podSecurityContext: {}
# Default: no privilege escalation, no capabilities, and a read-only root file system.
securityContext: {}
