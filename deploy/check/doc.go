// Package check tests the files in deploy, as far as that is possible without a container engine, a
// Kubernetes cluster or a machine to install on. The README.md in deploy says what was not run.
//
// It is a module of its own, because the broker does not need the libraries that read manifests.
package check
