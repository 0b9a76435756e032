apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: backups.quorate.internal
spec:
  group: quorate.internal
  scope: Namespaced
  names: {kind: Backup, plural: backups, singular: backup, categories: [quorate]}
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources:
        status: {}
      additionalPrinterColumns:
        - {name: Cluster, type: string, jsonPath: .spec.cluster}
        - {name: Schedule, type: string, jsonPath: .spec.schedule}
        - {name: Last, type: date, jsonPath: .status.lastSavedTime}
        - {name: Saved, type: string, jsonPath: '.status.conditions[?(@.type=="Saved")].status'}
      schema:
        openAPIV3Schema:
          description: >-
            Backups of a cluster, in a volume of their own. The volume outlives the resource.
          type: object
          required: [spec]
          x-kubernetes-validations:
            - rule: size(self.metadata.name) <= 45
              message: the name can have at most 45 characters, since Kubernetes allows 52 for its CronJob NAME-backup
          properties:
            apiVersion: {type: string}
            kind: {type: string}
            metadata: {type: object}
            spec:
              type: object
              required: [cluster]
              properties:
                cluster:
                  description: The name of a Cluster in the same namespace.
                  type: string
                  minLength: 1
                schedule:
                  description: When to save, as in "0 3 * * *". By default once, at once.
                  type: string
                  pattern: ^(@[a-z]+|(\S+ ){4}\S+)$
                keep:
                  description: How many backups the volume keeps. A Backup without a schedule deletes none.
                  type: integer
                  minimum: 1
                  default: 7
                size: {type: string, default: 10Gi, pattern: '^[0-9]+(\.[0-9]+)?([KMGTPE]i|[kMGTPE])?$'}
                className: {type: string}
            status:
              type: object
              properties:
                observedGeneration: {type: integer}
                claimName: {type: string}
                lastSavedTime: {type: string, format: date-time}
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
