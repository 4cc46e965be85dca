package metarpc

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
)

// TestScenarios has the states of a cluster, each with the sentences that it gives. Each file of testdata begins with a healthy
// cluster under load (see world). "run seconds=N" applies its lines and lets the time pass:
//
//	drop A… to B…        a firewall drops the connections from A to B; "open" ends all that
//	stop, start A…       the process ends, and another one starts
//	hang, wake A…        the process stands still
//	slow, quick A…       its replicas take no entries
//	list A… to M…        the metaservers in its configuration
//	elect M…             a new term of the first one; the others stand by
//	grow A…              its disk becomes larger by a quarter, so copysets are made
//	drain, undrain A…    a drain is ordered, and ended
//	idle                 hosts stop writing
//
// The output has each change of the alarms with its second, and the status at the end.
func TestScenarios(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		w, before := newWorld(t), ""
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			var seconds int
			d.ScanArgs(t, "seconds", &seconds)
			for line := range strings.Lines(d.Input) {
				w.change(strings.TrimSpace(line))
			}
			var out strings.Builder
			for second := 1; second <= seconds; second++ {
				w.second()
				var ids []string
				for _, a := range w.s.Status(w.ctx).GetAlarms() {
					ids = append(ids, a.GetId())
				}
				if now := strings.Join(slices.Compact(ids), " "); now != before {
					before = now
					fmt.Fprintf(&out, "after %d s: [%s]\n", second, now)
				}
			}
			s := w.s.Status(w.ctx)
			fmt.Fprintf(&out, "healthy: %v; %d degraded, %d without quorum; leaders %v\n", s.GetHealthy(), s.GetCopysetsDegraded(), s.GetCopysetsWithoutQuorum(), w.leaders())
			for _, g := range termOf(w.ctx).Exports.build(termOf(w.ctx).Topology, termOf(w.ctx).Catalog).GetGateways() {
				if !g.GetUp() {
					fmt.Fprintf(&out, "hosts are told: %s is unavailable\n", g.GetName())
				}
			}
			for i, p := range s.GetProblems() {
				fmt.Fprintf(&out, "%s: %s\n", s.GetAlarms()[i].GetSeverity(), p)
			}
			return out.String()
		})
	})
}
