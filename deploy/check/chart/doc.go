// Package chart tests the Helm chart. The short tests lint and render it, and need helm.
//
// With FANFOLD_TIER=long they also install it on a real etcd, kube-apiserver and
// kube-controller-manager on loopback. A small kubelet of the tests runs each pod as processes in a
// root directory of its own, which needs Linux and either root or user namespaces.
//
// The flag -binary names a static build of the program. Without it the tests build one.
package chart
