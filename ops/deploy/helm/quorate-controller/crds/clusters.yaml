apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: clusters.quorate.internal
spec:
  group: quorate.internal
  scope: Namespaced
  names: {kind: Cluster, plural: clusters, singular: cluster, categories: [quorate]}
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources:
        status: {}
        scale:
          specReplicasPath: .spec.replicas
          statusReplicasPath: .status.replicas
          labelSelectorPath: .status.selector
      additionalPrinterColumns:
        - {name: Nodes, type: integer, jsonPath: .status.wantedReplicas}
        - {name: Serving, type: integer, jsonPath: .status.readyReplicas}
        - {name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status'}
        - {name: Scaling, type: string, jsonPath: '.status.conditions[?(@.type=="Scaling")].message'}
        - {name: Warning, type: string, jsonPath: '.status.conditions[?(@.type=="Restored")].message'}
        - {name: Active, type: string, jsonPath: .status.active, priority: 1}
        - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
      schema:
        openAPIV3Schema:
          description: A Quorate cluster. The controller creates a stateful set with its nodes.
          type: object
          required: [spec]
          x-kubernetes-validations:
            - rule: "!self.metadata.name.contains('.')"
              message: the name cannot contain a dot, since it is also the name of a Service; use a hyphen
            - rule: size(self.metadata.name) <= 45
              message: the name can have at most 45 characters, since longer names and labels are made from it
          properties:
            apiVersion: {type: string}
            kind: {type: string}
            metadata: {type: object}
            spec:
              type: object
              x-kubernetes-validations:
                - rule: has(self.tls) || (has(self.allowPlaintext) && self.allowPlaintext)
                  message: traffic would not be encrypted; set tls.secretName, or allow it with allowPlaintext
                - rule: >-
                    has(self.storage) == has(oldSelf.storage) && (!has(self.storage) || self.storage == oldSelf.storage)
                  message: the storage of a cluster cannot change; enlarge its volume claims instead
                - rule: has(self.database) == has(oldSelf.database)
                  message: >-
                    a cluster cannot change between volumes and a database, since it would begin empty; move the data
                    to a new cluster with `quorate snapshot save` and `quorate snapshot restore`
                - rule: "!has(self.database) || !has(self.storage)"
                  message: storage does not apply to a cluster on a database, since its pods claim no volumes
                - rule: "!has(self.database) || !has(self.stopSeconds)"
                  message: stopSeconds does not apply to a cluster on a database, since its pods have no data to move
                - rule: "!has(self.database) || !has(self.restore)"
                  message: >-
                    restore does not apply to a cluster on a database, since `quorate snapshot restore --database`
                    fills the database before the cluster starts
                - rule: "!has(self.database) || !has(self.settings) || !has(self.settings.replicas)"
                  message: >-
                    settings.replicas does not apply to a cluster on a database, since the database keeps the only copy
                - rule: "!has(self.database) || !has(self.settings) || !has(self.settings.leaders)"
                  message: >-
                    settings.leaders does not apply to a cluster on a database, since one process leads all groups
                - rule: "!has(self.database) || !has(self.settings) || !has(self.settings.processes)"
                  message: >-
                    settings.processes does not apply to a cluster on a database, since one process does all the work
              properties:
                replicas:
                  description: >-
                    Nodes, by default 3. The first three bootstrap the cluster. Later, one at a time joins or leaves,
                    while the cluster is healthy. With a database: the active pod and its standbys, by default 2.
                    An autoscaler needs this field to be set.
                  type: integer
                  minimum: 1
                  maximum: 64
                image:
                  description: The container image. By default that of the controller.
                  type: string
                imagePullSecrets:
                  type: array
                  items:
                    type: object
                    properties:
                      name: {type: string}
                tls:
                  type: object
                  required: [secretName]
                  properties:
                    secretName:
                      description: A secret with tls.crt, tls.key and ca.crt.
                      type: string
                      minLength: 1
                allowPlaintext:
                  description: Whether connections may be unencrypted.
                  type: boolean
                database:
                  description: Keeps the data in PostgreSQL. The pods then claim no volumes.
                  type: object
                  required: [secretName, schema]
                  properties:
                    secretName:
                      description: A secret with the database's URL. Only the pods read it.
                      type: string
                      minLength: 1
                    key:
                      description: The key of the URL in the secret. By default "url".
                      type: string
                      minLength: 1
                    schema:
                      description: The cluster's schema in the database. Each cluster needs its own.
                      type: string
                      maxLength: 63
                      pattern: '^[a-z0-9_][a-z0-9_-]*$'
                      x-kubernetes-validations:
                        - rule: "!self.startsWith('pg_')"
                          message: PostgreSQL reserves names that begin with pg_
                        - rule: self == oldSelf
                          message: >-
                            the schema cannot change, since the cluster would begin empty; move the data to a new
                            cluster with `quorate snapshot save` and `quorate snapshot restore`
                    failover:
                      description: >-
                        "lossless" declares that the database's replication is synchronous. By default "checked".
                      type: string
                      enum: [checked, lossless]
                    takeover:
                      description: >-
                        A standby takes over when the active pod was silent for this time. By default 2s, at least 1s.
                      type: string
                      pattern: '^([1-9][0-9]*(\.[0-9]+)?[sm]|[1-9][0-9]{3,}ms)$'
                    ca:
                      description: >-
                        The CA of the database's certificate. The pods then verify that certificate. Without it, the
                        URL must name an sslmode.
                      type: object
                      required: [secretName]
                      properties:
                        secretName: {type: string, minLength: 1}
                        key:
                          description: The key of the CA's certificate in the secret. By default "ca.crt".
                          type: string
                          minLength: 1
                storage:
                  type: object
                  properties:
                    size:
                      type: string
                      default: 10Gi
                      maxLength: 20
                      pattern: '^[0-9]+(\.[0-9]+)?([KMGTPE]i|[kMGTPE])?$'
                    className: {type: string, maxLength: 253}
                resources:
                  description: The resources of each node's container.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                settings:
                  description: More settings of the nodes, as in their configuration file.
                  type: object
                  properties:
                    groups: {x-kubernetes-int-or-string: true, minimum: 1, maximum: 16384, pattern: "^auto$"}
                    grow-after: {type: string}
                    replicas: {type: integer, minimum: 1, maximum: 64}
                    leaders: {type: string, enum: [spread, together]}
                    machine:
                      type: array
                      items: {type: string}
                    audit: {type: string, pattern: ^/var/lib/quorate/}
                    clients-per-address: {type: integer, minimum: 1}
                    clients-per-user: {type: integer, minimum: 1}
                    allow-token-only: {type: boolean}
                    processes: {type: integer, minimum: 1, maximum: 32}
                    cache-mib: {type: integer, minimum: 1}
                    election-min: {type: string}
                    slow-ms: {type: integer, minimum: 0}
                    log-level: {type: string, enum: [debug, info, warning, error]}
                restore:
                  description: Begins with a backup. The first node restores it, and the others join.
                  type: object
                  required: [claimName]
                  properties:
                    claimName:
                      description: A volume claim with backups.
                      type: string
                      minLength: 1
                    file:
                      description: The name of a backup in that claim. By default the newest.
                      type: string
                      minLength: 1
                stopSeconds:
                  description: How long a node that leaves for good may take to move its data. By default 3600.
                  type: integer
                  minimum: 30
                nodeSelector:
                  type: object
                  additionalProperties: {type: string}
                tolerations:
                  type: array
                  items:
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                separateHosts:
                  description: >-
                    With "required", a pod waits for a host of its own. With "preferred", pods share a host if no other
                    has room. By default "required", but a running cluster keeps its mode.
                  type: string
                  enum: [preferred, required]
                affinity:
                  description: As in a pod. Backups get it without podAntiAffinity.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    podAntiAffinity:
                      type: object
                      properties:
                        preferredDuringSchedulingIgnoredDuringExecution:
                          type: array
                          items:
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                        requiredDuringSchedulingIgnoredDuringExecution:
                          type: array
                          items:
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                topologySpreadConstraints:
                  description: By default the nodes are spread over zones and hosts, where possible.
                  type: array
                  items:
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                priorityClassName:
                  description: The priority class of nodes and backups.
                  type: string
                commonLabels:
                  description: More labels for all objects and pods.
                  type: object
                  additionalProperties: {type: string}
                commonAnnotations:
                  description: More annotations for all objects.
                  type: object
                  additionalProperties: {type: string}
                podLabels:
                  description: More labels for the pods of nodes and backups.
                  type: object
                  additionalProperties: {type: string}
                podAnnotations:
                  description: More annotations for the pods of nodes and backups.
                  type: object
                  additionalProperties: {type: string}
                extraEnv:
                  description: More environment variables for nodes and backups.
                  type: array
                  items:
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    required: [name]
                    properties:
                      name: {type: string}
                extraVolumes:
                  description: More volumes for nodes and backups.
                  type: array
                  items:
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    required: [name]
                    properties:
                      name: {type: string}
                extraVolumeMounts:
                  description: Where the containers mount extraVolumes.
                  type: array
                  items:
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    required: [name]
                    properties:
                      name: {type: string}
                podSecurityContext:
                  description: Replaces the pods' security context. Without fsGroup, volumes may not be writable.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                securityContext:
                  description: Replaces the containers' security context.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                clients:
                  description: Who may connect as a client, as peers of a network policy. By default the namespace.
                  type: array
                  items:
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                monitoring:
                  description: Who may read metrics, as peers of a network policy. By default the namespace.
                  type: array
                  items:
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
            status:
              type: object
              properties:
                observedGeneration: {type: integer}
                replicas: {type: integer}
                readyReplicas: {type: integer}
                wantedReplicas: {type: integer}
                active:
                  description: With a database, the pod that serves. Empty if none answers.
                  type: string
                standbys:
                  description: With a database, the pods that could take over.
                  type: array
                  items: {type: string}
                selector: {type: string}
                conditions:
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status, reason, message, lastTransitionTime]
                    properties:
                      type: {type: string}
                      status: {type: string, enum: ["True", "False", Unknown]}
                      reason: {type: string}
                      message: {type: string}
                      observedGeneration: {type: integer}
                      lastTransitionTime: {type: string, format: date-time}
