package csicmd

import (
	"testing"

	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/transcript"
)

func TestMain(m *testing.M) {
	transcript.Isolate()
	m.Run()
}
