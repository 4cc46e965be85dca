package scsi

import (
	"context"
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/lu"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
)

// TestRollback: during a rollback the medium is not ready. Afterwards the nexus is told once, and of a new capacity too.
func TestRollback(t *testing.T) {
	const ready, read, inquiry, capacity = "00 00 00 00 00 00", "28 00 00 00 00 00 00 00 01 00", "12 00 00 00 24 00", "25 00 00 00 00 00 00 00 00 00"
	r := newRig(t, testConfig(2048, 512))
	r.unit.SetContent(lu.Content{Changing: true}, 2048*512)
	r.sense(sense.BecomingReady, ready)
	r.sense(sense.BecomingReady, read)
	r.good(inquiry)
	r.unit.SetContent(lu.Content{Rollbacks: 1}, 1024*512)
	r.sense(sense.AttentionMediumChanged, ready)
	r.sense(sense.AttentionCapacityChanged, ready)
	wantBytes(t, r.good(capacity), "00 00 03 ff 00 00 02 00")
	r.good(read)
}

// TestWriteBeforeARollback: the store refuses a write because a rollback has begun. The write is not repeated, also if that rollback has
// ended by then.
func TestWriteBeforeARollback(t *testing.T) {
	for want, now := range map[sense.Code]lu.Content{sense.BecomingReady: {Changing: true}, sense.AttentionMediumChanged: {Rollbacks: 1}} {
		r := newRig(t, testConfig(2048, 512))
		r.mem.gate = func(context.Context) error {
			r.mem.gate = nil
			r.unit.SetContent(now, 2048*512)
			return backend.ErrAccessChanged
		}
		r.sense(want, "2a 00 00 00 00 00 00 00 01 00", fill(512, 0xA1)...)
		if slices.Contains(r.mem.data, 0xA1) {
			t.Errorf("%+v: the write has landed", now)
		}
	}
}
