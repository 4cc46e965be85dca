package csicmd

import (
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/transcript"
)

func TestMain(m *testing.M) {
	transcript.Isolate()
	m.Run()
}
