package scsi

import (
	"testing"

	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/lu"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sam"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
)

// TestMappedAfterArrival: a write to an absent LUN does not reach the volume that is mapped there while it waits.
func TestMappedAfterArrival(t *testing.T) {
	r := newCopyRig(t, 512, 512)
	r.remap(false)
	c := &Command{LUN: sam.FlatLUN(1), CDB: fromHex(t, "2A 00 00000000 00 0001 00"), DataOut: fill(512, 1)}
	r.nexus.Arrive(c)
	r.remap(true)
	if err := r.nexus.Execute(t.Context(), c); err != nil || c.SenseCode() != sense.LogicalUnitNotSupported || r.otherMem.data[0] != 0 {
		t.Errorf("%v, sense %v, written %v", err, c.SenseCode(), r.otherMem.data[0] != 0)
	}
}

// TestCopyArrivesBeforeARollback: a copy that waits does not outlive a rollback of another logical unit that it writes.
func TestCopyArrivesBeforeARollback(t *testing.T) {
	r := newCopyRig(t, 512, 512)
	r.limit()
	r.mem.data[0] = 1
	r.mem.allocated[0] = true
	list := r.list(1, blocksSegment(0, 1, 8, 0, 0))
	c := r.arrive(fromHex(t, cdbCopyOut(0, 0, len(list))), list)
	r.other.SetContent(lu.Content{Rollbacks: 1}, r.other.Config().Capacity)
	if err := r.nexus.Execute(t.Context(), c); err != nil || c.Status == sam.StatusGood || r.otherMem.data[0] != 0 {
		t.Errorf("%v, status %v, written %v", err, c.Status, r.otherMem.data[0] != 0)
	}
	wantGood(t, r.copied(list))
	if r.otherMem.data[0] != 1 {
		t.Error("a later copy is not written")
	}
}
