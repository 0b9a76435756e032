apiVersion: v2
name: quorate-controller
description: Looks after Quorate clusters, their primitives and backups, from resources of Kubernetes.
type: application
version: 2.0.0
appVersion: 2.0.0
kubeVersion: ">=1.25.0-0"
