// Package kubernetes tests the CSI driver and its Helm chart with a real Kubernetes. The tests run inside cluster.sh, and
// "make e2e-kubernetes" starts them. docs/support.md says what is real and what is a substitute.
package kubernetes
