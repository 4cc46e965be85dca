package apistate

import (
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// TestUnannounced: a session with the same names is another path only between two announced gateways.
func TestUnannounced(t *testing.T) {
	gateway := func(name string) *metav1.Gateway {
		g := &metav1.Gateway{Name: name, Up: true, LastHeartbeatUnixMs: PathAgeMin.Milliseconds()}
		if name[0] == 'h' {
			g.UnannouncedPortals = []string{"127.0.0.1:3260"}
		}
		return g
	}
	for _, c := range []struct {
		stopping, other string
		stranded        int
	}{{"g1", "g2", 0}, {"g1", "hv2", 1}, {"hv1", "g2", 1}, {"hv1", "hv2", 1}} {
		sessions := []*metav1.Session{{Gateway: c.stopping, Initiator: "i", Target: "t"}, {Gateway: c.other, Initiator: "i", Target: "t"}}
		got := StrandedWithout(sessions, []*metav1.Gateway{gateway(c.stopping), gateway(c.other)}, c.stopping)
		if len(got) != c.stranded || len(got) > 0 && (got[0].Soon || got[0].Unannounced != (c.stopping == "hv1")) {
			t.Errorf("%+v: %+v", c, got)
		}
	}
}
