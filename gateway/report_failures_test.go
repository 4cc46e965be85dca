package gateway

import (
	"errors"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
)

// TestReportFailures: reports that keep failing cause one warning, and their end is logged.
func TestReportFailures(t *testing.T) {
	core, logged := observer.New(zap.InfoLevel)
	var failures reportFailures
	for _, c := range []struct{ failed, lines int }{{reportFailuresMax - 1, 0}, {reportFailuresMax - 1, 0}, {3 * reportFailuresMax, 2}} {
		for range c.failed {
			failures.note(zap.New(core), errors.New("refused"))
		}
		failures.note(zap.New(core), nil)
		if got := logged.TakeAll(); len(got) != c.lines || len(got) > 0 && got[0].Level != zap.WarnLevel {
			t.Errorf("after %d failures: %v", c.failed, got)
		}
	}
}
