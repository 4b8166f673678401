apiVersion: v2
name: fanfold
description: A message broker for background jobs and event streams, as one node or a cluster
type: application
# The version numbers are copies of the one in internal/version.
version: 0.9.0
appVersion: "0.9.0"
kubeVersion: ">=1.27.0-0"
