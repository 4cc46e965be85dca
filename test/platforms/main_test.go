//go:build e2e

package platforms

import (
	"os"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

func TestMain(m *testing.M) {
	e2e.SelectSmoke() // none
	os.Exit(e2e.RunSuite(m))
}
