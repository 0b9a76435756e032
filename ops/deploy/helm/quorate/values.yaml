# docs/run/kubernetes.md has a complete values file for production, and explains how to operate a cluster.

# The objects are named fullnameOverride, or RELEASE-nameOverride, or by default RELEASE. A cluster cannot be renamed.
# A name has at most 45 characters and no dot. Before Kubernetes 1.36, it must begin with a letter.
nameOverride: ""
fullnameOverride: ""

# Pods. The first three bootstrap the cluster, and later ones join it. A surplus pod moves its data to the others
# before it stops. With a database: the active pod and its standbys. Default: 3, or 2 with a database.
replicas: null

image:
  repository: quorate
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# One of these three is needed.
tls:
  # A secret with tls.crt, tls.key and ca.crt. The certificate names the pods and the service.
  secretName: ""
  # Or an issuer of cert-manager that creates it: {name: quorate-ca, kind: Issuer}.
  issuer: {}
# Or no encryption at all.
allowPlaintext: false

# Keeps the data in PostgreSQL. The pods then claim no volumes, and the chart refuses storage, stopSeconds, restore,
# and replicas, leaders and processes in settings.
database:
  # A secret with the database's URL.
  secretName: ""
  # The key of the URL in that secret. Default: url.
  key: ""
  # Each cluster needs its own, and it cannot change. Default: quorate, but the pods of a new release refuse to start
  # if another cluster is there.
  schema: ""
  # "lossless" declares that the database's replication is synchronous. Default: checked.
  failover: ""
  # A standby takes over when the active pod was silent for this time. Default: 2s, at least 1s.
  takeover: ""
  # The CA of the database's certificate: {secretName: db-ca, key: ca.crt}. The pods then verify that certificate,
  # unless the URL names another sslmode. Without a CA, the URL must name an sslmode.
  ca: {}

storage:
  # To raise it later, see "Enlarge the volumes" in the manual.
  size: 10Gi
  # Default: the cluster's own.
  className: ""

# If a quota demands limits.cpu, Kubernetes refuses the pods of backups. Give the namespace a LimitRange with a default.
resources:
  requests: {cpu: 500m, memory: 512Mi}
  limits: {memory: 2Gi}

# More ports for clients: the gRPC API at 7800, and the etcd API at 2379.
apis:
  grpc: false
  etcd: false

# More settings of the nodes, as in docs/reference/settings.generated.md: groups, replicas (copies of each group),
# leaders, machine, audit (a file below /var/lib/quorate), clients-per-address, clients-per-user, slow-ms, log-level,
# election-min, allow-token-only, cache-mib, processes (nodes in each pod: raise resources by a CPU and 512Mi for each
# after the first, and have at least as many groups as nodes), grow-after. For a new cluster, `groups: auto` is
# recommended.
# groups and replicas only shape a new or restored cluster. Without a restore, replicas is at most 3, or 1 with fewer
# than three pods.
# `audit: /var/lib/quorate/audit.log` keeps an audit log on each pod's volume; nothing rotates it. With several
# processes, your network plugin must support port ranges (endPort) in network policies.
settings: {}

# How long a pod that leaves for good may take to move its data. A pod that only restarts takes a second,
# or 30 s if it hangs. A stopping pod keeps running while the API server does not say whether it is surplus.
# If Quorate is not process 1, as with shareProcessNamespace or an init program in your image, a hung pod stays
# Terminating for all of this time. Then kill the node's process on its host.
stopSeconds: 3600

# "required": a pod waits for a host of its own. "preferred": pods share a host if no other has room, as in kind or
# minikube. Default: required. `helm upgrade` keeps the mode of an existing release.
# Before you set "required" on a running cluster with local disks, move apart any pods that share a host.
separateHosts: ""
# Default: over zones and hosts, where possible.
topologySpreadConstraints: []

# The values from here to securityContext also apply to the pods of backups, except affinity.podAntiAffinity.
# For them, nodeSelector is only a preference, because their volume may be on another host. Use affinity to require
# certain hosts.
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""

# For all objects. Pods get the labels, too. You cannot override the labels that Quorate sets.
commonLabels: {}
commonAnnotations: {}
podLabels: {}
podAnnotations: {}

# As env, volumes and volumeMounts in a pod. Do not mount the volume `data`: only nodes have it, so Kubernetes would
# refuse the pods of backups.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# A given context replaces the default, which is user and group 7400 with the runtime's seccomp profile. Where the
# platform assigns the ids, as OpenShift does, set {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}.
podSecurityContext: {}
# Default: no privilege escalation, no capabilities, and a read-only root file system.
securityContext: {}

networkPolicy:
  enabled: true
  # Who may connect as a client, as in [{namespaceSelector: {matchLabels: {team: shop}}}]. Default: the namespace.
  clients: []
  # Who may read metrics. Default: the namespace.
  monitoring: []

# For the Prometheus operator.
serviceMonitor:
  enabled: false
  interval: 30s
  labels: {}

# Saves the whole cluster regularly to a volume of its own, which stays when the release is removed.
backup:
  # As in "0 3 * * *". Default: no backups.
  schedule: ""
  keep: 7
  size: 10Gi
  className: ""
  # Set this if you install with `helm --wait`, Flux or Terraform, which wait until the claim is bound. A short job then
  # mounts the claim. The account that runs Helm needs the same permissions on Jobs as on CronJobs.
  # An upgrade fails on an immutable field of that job if you use --force, or a tool such as Kustomize changes the
  # rendered job. Then remove this value once the claim is bound, or delete the job.
  # Most storage classes bind a claim only when a pod uses it. Argo CD waits for that only with sync waves, with hooks,
  # or before its version 2.14. Set this value there only in those cases, and remove it once the claim is bound.
  bind: false

# Begins with a backup from a claim, such as a previous release's. It needs replicas: 1. The pod fails if its
# volume already has data, so remove this value after the restore.
# The new cluster has as many groups and copies of the data as the saved one, unless settings.groups or
# settings.replicas is a number. With `groups: auto`, it adds groups by itself only if the saved one did. A restore
# ignores settings.leaders.
restore:
  claimName: ""
  # The name of a backup in that claim. Default: the newest.
  # Backups are named after their time in UTC, as in 2026-05-01T030002.417Z.backup. If the file does not exist, the
  # pod's log lists those that do. Correct the value, and delete the pod.
  file: ""
