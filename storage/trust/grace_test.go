package trust_test

import (
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/trust/trusttest"
)

// TestGracePeriod: a machine with a fresh certificate accepts an expired one only within the grace period, and only if
// it expired during the outage.
func TestGracePeriod(t *testing.T) {
	day := func(n int) int64 { return time.Now().AddDate(0, 0, n).UnixMilli() }
	for name, c := range map[string]struct {
		grace    *metav1.ExpiryGrace
		accepted bool
	}{
		"none":              {nil, false},
		"within":            {&metav1.ExpiryGrace{ExpiredAfterUnixMs: day(-395), FromUnixMs: day(-1), UntilUnixMs: day(1)}, true},
		"over":              {&metav1.ExpiryGrace{ExpiredAfterUnixMs: day(-395), FromUnixMs: day(-15), UntilUnixMs: day(-1)}, false},
		"of a wrong clock":  {&metav1.ExpiryGrace{ExpiredAfterUnixMs: day(-395), FromUnixMs: day(300), UntilUnixMs: day(314)}, false},
		"expired before it": {&metav1.ExpiryGrace{ExpiredAfterUnixMs: day(-20), FromUnixMs: day(-1), UntilUnixMs: day(1)}, false},
	} {
		cluster := trusttest.Closed(t)
		cluster.State.Grace = c.grace
		old, err := trust.Open(cluster.Dir(t, time.UnixMilli(day(-395)), trust.Gateway), trust.Gateway, nil)
		check(t, err)
		fresh := cluster.Machine(t, trust.Metaserver)
		if m := meet(t, old, fresh, trust.Metaserver); m.err != nil || m.accepted.Caller.Certified() != c.accepted {
			t.Errorf("%s, as a client: %+v", name, m)
		}
		if m := meet(t, fresh, old, trust.Gateway); (m.err == nil) != c.accepted {
			t.Errorf("%s, as a server: %v", name, m.err)
		}
	}
}
