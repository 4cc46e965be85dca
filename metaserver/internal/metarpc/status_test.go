package metarpc

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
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
//	unannounce G…        it registers again, with announce: false
//	idle                 hosts stop writing
//	certify, supervise   the daemons get machines, started by hand or with supervisors (see box)
//	off, on MACHINE…     its daemons stop and start; elect and standbys change the metaservers
//	rejoin MACHINE       it starts with a new certificate
//	standbys M…          the candidates besides the active one
//	crash A to TEXT      the process exits with an error
//	misconfigure MACHINE to TEXT
//	login, logout H… to G…; unbind H
//	remove NAME [--force]   a machine, gateway or metaserver
//
// world.changeBackups has the lines about backups, and world.changeVolumes those about data. The output has each change of the alarms with
// its second, and the status at the end.
func TestScenarios(t *testing.T) {
	t.Parallel()
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		simnet.Test(t, func(t *testing.T) {
			w := newWorld(t)
			before := ""
			datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
				var seconds int
				d.ScanArgs(t, "seconds", &seconds)
				for line := range strings.Lines(d.Input) {
					w.change(strings.TrimSpace(line))
				}
				var out strings.Builder
				for _, line := range w.said {
					fmt.Fprintln(&out, line)
				}
				w.said = nil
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
				checkPlain(t, s)
				fmt.Fprintf(&out, "healthy: %v; %d degraded, %d without quorum; leaders %v\n", s.GetHealthy(), s.GetCopysetsDegraded(), s.GetCopysetsWithoutQuorum(), w.leaders())
				for _, g := range termOf(w.ctx).Exports.build(nil, termOf(w.ctx).Topology, termOf(w.ctx).Catalog).GetGateways() {
					if !g.GetUp() {
						fmt.Fprintf(&out, "hosts are told: %s is unavailable\n", g.GetName())
					}
				}
				out.WriteString(describeMachines(s))
				for i, p := range s.GetProblems() {
					if a := s.GetAlarms()[i]; a.GetPartOf() != "" {
						fmt.Fprintf(&out, "part of %s on %s: %s\n", a.GetPartOf(), a.GetMachine(), a.GetId())
					} else {
						fmt.Fprintf(&out, "%s: %s\n", a.GetSeverity(), p)
					}
				}
				return backupIDs.ReplaceAllString(out.String(), "$1-xxxxxx")
			})
		})
	})
}

// checkPlain checks that the incidents and the notes of a status name no internals.
func checkPlain(t *testing.T, s *metav1.ClusterStatusReply) {
	t.Helper()
	texts := slices.Clone(s.GetNotes())
	for _, i := range s.GetIncidents() {
		texts = append(texts, i.GetTitle(), i.GetImpact(), i.GetText(), i.GetRemedy())
	}
	for _, text := range texts {
		if word := apistate.Internal(text); word != "" {
			t.Errorf("the status has the word %q: %s", word, text)
		}
	}
}
