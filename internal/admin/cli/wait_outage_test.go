package cli

import (
	"context"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/storage/awaited"
)

// TestExpectedOutage: work that moves the active metaserver says so, and does not show the errors of the metaservers.
func TestExpectedOutage(t *testing.T) {
	const errorText = "a metaserver: connection refused"
	for outage, want := range map[string]string{"": errorText, handover: handover} {
		synctest.Test(t, func(t *testing.T) {
			var stderr strings.Builder
			ctx, status := startStatus(t.Context(), io.Discard, &stderr, false)
			inv := &invocation{Err: status, Timeout: time.Minute}
			err := inv.follow(ctx, work{Outage: outage}, func(ctx context.Context) (progress, error) {
				defer awaited.On(ctx, awaited.Named(errorText))()
				time.Sleep(5 * time.Second)
				return progress{Done: true}, nil
			})
			status.Stop()
			if err != nil || stderr.String() != "waiting for "+want+"\n" {
				t.Errorf("%v: %q", err, stderr.String())
			}
		})
	}
}
