apiVersion: v2
name: quorate-controller
description: Looks after Quorate clusters, their primitives and backups, from resources of Kubernetes.
type: application
version: 1.3.0
appVersion: 1.3.0
kubeVersion: ">=1.25.0-0"
