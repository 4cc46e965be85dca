//go:build e2e

package browser

import (
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

func TestMain(m *testing.M) {
	e2e.SelectSmoke("TestConsoleHostGroup")
	m.Run()
}
