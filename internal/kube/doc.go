// Package kube keeps the Helm chart's password and certificates in Secrets of Kubernetes. A template
// cannot make them: tools such as Argo CD render it again and again, and would get new ones each time.
//
// Each step writes one Secret, and a repeated run finishes an interrupted one. The API server refuses
// a write if somebody else has written the Secret since it was read.
package kube
