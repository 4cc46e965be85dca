package scsi

import (
	"bytes"
	"testing"

	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/lu"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sam"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/thirdparty"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// handOver returns a nexus with the state of n, in which the waiting commands have arrived.
func handOver(t *testing.T, n *Nexus, waiting ...*Command) *Nexus {
	t.Helper()
	next := NewNexus(n.config, n.luns)
	if err := next.Restore(n.State()); err != nil {
		t.Fatal(err)
	}
	for _, c := range waiting {
		state := n.ArrivalState(c)
		*c = Command{LUN: c.LUN, CDB: c.CDB, DataOut: c.DataOut}
		next.RestoreArrival(c, state)
	}
	return next
}

// TestHandoverOfCopyResults: the results of copies can be read after a handover.
func TestHandoverOfCopyResults(t *testing.T) {
	r := newCopyRig(t, 512, 512)
	r.populate(7, thirdparty.Range{LBA: 0, Blocks: 8})
	wantGood(t, r.copied(r.list(1, blocksSegment(0, 1, 8, 0, 0))))
	r.copied(r.list(2, blocksSegment(0, 1, 8, 0, 0), blocksSegment(0, 1, 8, copyBlocks, 0)))
	results := func() (all []byte) {
		for _, cdb := range []string{
			"84 07 00000007 00000000 00000400 00 00", "84 00 01 000000 00000000 00000400 00 00", "84 00 02 000000 00000000 00000400 00 00",
		} {
			all = append(all, r.good(cdb)...)
		}
		return all
	}
	want := results()
	r.nexus = handOver(t, r.nexus)
	if !bytes.Equal(results(), want) {
		t.Errorf("got  % X\nwant % X", results(), want)
	}
}

// TestHandoverOfAPreemptedCommand: a write that waited during PREEMPT AND ABORT does not run in the next process, even
// after another command has taken the unit attention.
func TestHandoverOfAPreemptedCommand(t *testing.T) {
	h := newHosts(t)
	h.want(h.out('a', 0, 0, 0, 1), good)
	h.want(h.out('b', 0, 0, 0, 2), good)
	write := func() *Command {
		c := &Command{CDB: fromHex(t, "2A 00 00000000 00 0001 00"), DataOut: fill(512, 1)}
		h.nexuses['b'].Arrive(c)
		return c
	}
	before := write()
	h.want(h.out('a', 5, byte(reservation.WriteExclusive), 1, 2), good)
	h.want(h.as('b', "00 00000000 00"), "06/2A/05")
	after := write()
	n := handOver(t, h.nexuses['b'], before, after)
	for c, want := range map[*Command]sense.Code{before: sense.AttentionRegistrationsPreempted, after: sense.NoSense} {
		if err := n.Execute(t.Context(), c); err != nil || c.SenseCode() != want {
			t.Errorf("%v, sense %v, want %v", err, c.SenseCode(), want)
		}
	}
}

// TestHandoverOfAWaitingCopy: a copy stays bound to the content of its destination, and stays declined.
func TestHandoverOfAWaitingCopy(t *testing.T) {
	for name, event := range map[string]func(*copyRig, *Command){
		"nothing":  func(*copyRig, *Command) {},
		"rollback": func(r *copyRig, _ *Command) { r.other.SetContent(lu.Content{Rollbacks: 1}, r.other.Config().Capacity) },
		"declined": func(_ *copyRig, c *Command) { c.Decline() },
	} {
		r := newCopyRig(t, 512, 512)
		r.limit()
		r.mem.data[0] = 1
		r.mem.allocated[0] = true
		list := r.list(1, blocksSegment(0, 1, 8, 0, 0))
		c := r.arrive(fromHex(t, cdbCopyOut(0, 0, len(list))), list)
		event(r, c)
		err := handOver(t, r.nexus, c).Execute(t.Context(), c)
		if runs := name == "nothing"; err != nil || (c.Status == sam.StatusGood) != runs || (r.otherMem.data[0] == 1) != runs {
			t.Errorf("%s: %v, status %v, written %v", name, err, c.Status, r.otherMem.data[0] == 1)
		}
	}
}

// TestHandoverOfModeSettings: the settings of MODE SELECT are those of the previous process.
func TestHandoverOfModeSettings(t *testing.T) {
	config := testConfig(64, 512)
	next := newRig(t, config)
	config.DescriptorSense = true
	next.unit.Restore(newRig(t, config).unit.State(1))
	if next.unit.Settings() != reservation.DescriptorSense {
		t.Errorf("settings %v", next.unit.Settings())
	}
	next.good("00 00000000 00")
}
