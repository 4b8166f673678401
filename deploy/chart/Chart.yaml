apiVersion: v2
name: fanfold
description: A message broker for background jobs and event streams, as one node or a cluster
type: application
version: 0.1.0
kubeVersion: ">=1.27.0-0"
