package scenario

import (
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// This file has the wait of an ordinary reboot.

// beforeReboot does what the service of a machine does before a reboot. It returns the time that this takes, and its log.
func (r *rack) beforeReboot(m *testcluster.Machine) (time.Duration, string) {
	r.t.Helper()
	identity, err := trust.Open(m.IdentityDir, trust.Chunkserver, nil)
	must(r.t, err)
	identity.SetDialer(m.Daemons[0].Node.Dial)
	var notes []string
	began := time.Now()
	machine.AwaitCatchUp(r.t.Context(), r.Dial(identity).Trust(), func(text string) { notes = append(notes, text) })
	return time.Since(began), strings.Join(notes, "\n")
}

// newCatchUp returns a cluster in which b has just begun a catch-up of slowCopy.
func newCatchUp(t *testing.T) *witnessRack {
	r := newIdleWitnessRack(t, oneCopyset, "chunkserver.checkpoint-every=1s "+noRetention)
	r.activate(r.w)
	newAbsence(r.rack, 24*mib, 2).missWrites(r.diskOf(r.b))
	r.awaitCatchUp(mib)
	return r
}

// TestRebootWaitsForCatchUp: the machine with the only current replica waits, also over a failover of the metaserver.
func TestRebootWaitsForCatchUp(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newCatchUp(t)
		if took, notes := r.beforeReboot(r.b); took > 3*time.Second {
			t.Errorf("the machine that catches up waits for %v: %s", took, notes)
		}
		time.AfterFunc(10*time.Second, r.Active().Kill)
		took, notes := r.beforeReboot(r.a)
		says(t, notes, "The reboot waits for a catch-up (about", "is catching up", "no catch-up needs this machine")
		if c := r.copysets()[0]; took < slowCopy/2 || len(c.GetTwoCopies().GetCurrent()) != 2 {
			t.Errorf("the wait ends after %v, with the copyset %v", took, c)
		}
	})
}

// TestRebootWaitEnds: a wait ends when the other machine fails.
func TestRebootWaitEnds(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newCatchUp(t)
		time.AfterFunc(5*time.Second, r.b.PowerOff)
		if took, notes := r.beforeReboot(r.a); took < 5*time.Second || took > 30*time.Second {
			t.Errorf("the wait takes %v: %s", took, notes)
		}
	})
}

// TestRebootDoesNotWait: no reboot waits without a catch-up, even if it interrupts I/O.
func TestRebootDoesNotWait(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newWitnessRack(t, oneCopyset)
		proceeds := func(event, why string, m *testcluster.Machine) {
			t.Helper()
			if took, notes := r.beforeReboot(m); took > 5*time.Second || strings.Contains(notes, "waits") || !strings.Contains(notes, why) {
				t.Errorf("%s: the reboot waits for %v: %s", event, took, notes)
			}
		}
		proceeds("hosts write", "no catch-up", r.a)
		r.powerOff(r.b)
		proceeds("the other machine has just failed", "no catch-up", r.a)
		r.awaitAlone(r.diskOf(r.a))
		proceeds("the other machine is off", "no catch-up", r.a)
		r.stopHosts("the takeover")
		r.powerOff(r.w)
		proceeds("the witness is off too", "no metaserver", r.a)

		r.powerOn(r.b, r.w)
		r.awaitBothCurrent()
		proceeds("a machine without the role metaserver", "no catch-up", r.AddChunkserver(r.AddMachine(trust.Chunkserver)).Machine)
	})
}
