package blockstore

import (
	"bytes"
	"errors"
	"syscall"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/blockstore/blockstoretest"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// downgrade converts the closed store on d to an old format.
func (d *testDisk) downgrade(t testing.TB, format uint16) {
	t.Helper()
	check(t, blockstoretest.Downgrade(d.fs, d.index, testDir, format))
}

func (d *testDisk) hasOldFormat(t *testing.T) bool {
	t.Helper()
	old, err := HasOldFormat(d.fs, testDir)
	check(t, err)
	return old
}

// fillOldStore gives an empty disk a closed store of format 2 with one leaf.
func (d *testDisk) fillOldStore(t *testing.T) *overwriter {
	s := d.open(t)
	c := create(t, s, 1)
	w := newOverwriter(t, c, 1)
	mustCommit(t, s, c.Freeze(nil))
	check(t, s.Close())
	d.downgrade(t, blockstoretest.Untracked)
	return w
}

// Open raises an old format, or fails and leaves it.
func TestOpenRaisesFormat(t *testing.T) {
	d := newDisk(t)
	w := d.fillOldStore(t)
	full := vfstest.NewFault(d.fs, func(op vfstest.Op) vfstest.Fault {
		if op.Kind == vfstest.OpWriteAt {
			return vfstest.Fault{Err: syscall.ENOSPC}
		}
		return vfstest.Fault{}
	})
	if _, err := d.tryOpen(full); !errors.Is(err, ErrNoSpace) || !d.hasOldFormat(t) {
		t.Fatalf("on a full disk: %v", err)
	}

	w.verify(d)
	if d.hasOldFormat(t) {
		t.Error("the format is still old")
	}
}

// TestCrashWhileRaisingFormat crashes at every operation of Open and of the checkpoint after it. The store must have the
// content of one of the checkpoints, and no deltas in the old format.
func TestCrashWhileRaisingFormat(t *testing.T) {
	for n := 1; ; n++ {
		h := &harness{t: t, d: newDisk(t), crashRNG: newRNG(uint64(n))}
		w := h.d.fillOldStore(t)
		contents := map[string][]byte{"": bytes.Clone(w.want), "new": w.want}
		h.arm(n)
		h.open()
		check(t, h.s.index.DB.Compact(t.Context(), []byte{0}, []byte{0xff}, false)) // or one may follow, and fold the delta
		c := mustCopyset(t, h.s, 1)
		w.write(c)
		mustCommit(t, h.s, c.Freeze([]byte("new")))
		if n := countDeltas(t, h.s); n != 1 {
			t.Fatalf("the checkpoint wrote %d deltas", n)
		}
		check(t, h.s.Close())
		if !h.hasCrashed() {
			return
		}

		crashed := h.crashes[0].disk
		old := crashed.hasOldFormat(t)
		s, err := crashed.tryOpen(crashed.fs)
		check(t, err)
		c = mustCopyset(t, s, 1)
		mustRead(t, c, chunk0, 0, contents[string(c.State())])
		if old && countDeltas(t, s) > 0 {
			t.Fatalf("crash %d: deltas in format 2", n)
		}
		check(t, s.Close())
	}
}
