// Package kubernetes tests the CSI driver and its Helm chart with a real Kubernetes. The tests run inside cluster.sh, and
// TestKubernetes in the parent directory starts them. docs/reference/platform-tests.md says what is real and what is a substitute.
package kubernetes
