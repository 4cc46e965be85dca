//go:build e2e

package platforms

import (
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

// TestKubernetes runs the tests in the directory kubernetes, each in a new Kubernetes cluster.
func TestKubernetes(t *testing.T) { e2e.Script(t, "kubernetes/run.sh") }
