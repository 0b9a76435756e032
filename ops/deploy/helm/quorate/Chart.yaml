apiVersion: v2
name: quorate
description: A cluster of Quorate, a coordination service for Python programs.
type: application
version: 2.0.0
appVersion: 2.0.0
kubeVersion: ">=1.25.0-0"
