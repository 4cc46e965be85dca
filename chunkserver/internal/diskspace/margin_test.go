package diskspace

import (
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	mib        = 1 << 20
	testMargin = 256 * mib
	pollEvery  = 200 * time.Millisecond
)

// fullDisk is a disk of chunkserver 2 with three leaders. The space of its overwrites comes back at the poll after the
// one that asks for it, unless it is pinned.
type fullDisk struct {
	Disk
	t                  *testing.T
	usage              blockstore.Usage
	leaders            [3]Shares
	now                time.Duration
	reclaiming, pinned bool
	seq                layout.Seq
}

func newFullDisk(t *testing.T, free int64) *fullDisk {
	d := &fullDisk{t: t, usage: blockstore.Usage{Free: free}}
	for range 1 + reclaimWait/pollEvery {
		d.poll(pollEvery)
	}
	return d
}

func (d *fullDisk) poll(after time.Duration) {
	d.now += after
	if d.reclaiming && !d.pinned {
		d.usage.Free += d.usage.PendingFree
		d.usage.PendingFree = 0
	}
	_, d.reclaiming, _ = d.Poll(d.now, func() Sample { return Sample{Usage: d.usage} }, testMargin)
	for i := range d.leaders {
		d.leaders[i].Note(2, d.Report(len(d.leaders)), d.now+time.Second)
		d.leaders[i].Expire(d.now)
	}
}

func (d *fullDisk) write(leader int, volume layout.VolumeID, kind Kind, bytes, growth int64) Verdict {
	d.seq++
	w := Write{WriteID: WriteID{Chunk: layout.ChunkID{Volume: volume}, Seq: d.seq}, Kind: kind, Bytes: bytes, Growth: growth, Exact: true}
	v, _ := d.leaders[leader].Take(d.now, members, &w)
	if v == Open {
		d.Spend(bytes)
		d.usage.Free -= bytes
		d.usage.PendingFree += bytes - growth
	}
	if d.usage.Free < testMargin/lockFloor {
		d.t.Fatalf("the margin is used up: %+v", d.usage)
	}
	return v
}

// grow has a volume grow through all leaders until each rejects it, and returns the bytes that were accepted.
func (d *fullDisk) grow(volume layout.VolumeID, kind Kind, bytes int64) (total int64) {
	for rejected := 0; rejected < len(d.leaders); d.poll(pollEvery) {
		rejected = 0
		for i := range d.leaders {
			v := Open
			for v == Open {
				v = d.write(i, volume, kind, bytes, bytes)
				if v == Open {
					total += bytes
				}
			}
			if v == Full {
				rejected++
			}
		}
	}
	return total
}

// overwrite has all leaders use up their shares, and returns the bytes that were accepted and the last verdict.
func (d *fullDisk) overwrite() (total int64, v Verdict) {
	for i := range d.leaders {
		for v = Open; v == Open; {
			v = d.write(i, 1, Ordinary, mib, 0)
			if v == Open {
				total += mib
			}
		}
	}
	return total, v
}

// TestOverwritesContinue: on a full disk they wait for checkpoints of any duration, and delay no compare and write.
func TestOverwritesContinue(t *testing.T) {
	for _, checkpoint := range []time.Duration{pollEvery, time.Minute} {
		d := newFullDisk(t, testMargin-1)
		var total int64
		for range 500 {
			n, v := d.overwrite()
			total += n
			if lock := d.write(0, 2, Lock, layout.BlockSize, 0); v != Low || lock != Open || d.Verdict() != Full {
				t.Fatalf("at %v: verdicts %d for an overwrite, %d for a lock, %d for growth", d.now, v, lock, d.Verdict())
			}
			if d.reclaiming {
				d.poll(checkpoint)
			} else {
				d.poll(pollEvery)
			}
		}
		if total < 50*testMargin {
			t.Errorf("checkpoints of %v: only %d MiB were overwritten", checkpoint, total/mib)
		}
	}
}

// TestPinnedSpace: overwrites are rejected if checkpoints free nothing, and resume when they do. Locks continue.
func TestPinnedSpace(t *testing.T) {
	d := newFullDisk(t, testMargin-1)
	d.pinned = true
	began := d.now
	for n, v := d.overwrite(); v != Full && d.now < time.Minute; n, v = d.overwrite() {
		if n > 0 {
			began = d.now
		}
		d.poll(pollEvery)
	}
	if waited := d.now - began; waited < WaitMax || waited > WaitMax+time.Second {
		t.Errorf("overwrites have waited for %v", waited)
	}
	if v := d.write(0, 2, Lock, layout.BlockSize, layout.BlockSize); v != Open {
		t.Errorf("a lock: verdict %d", v)
	}
	d.pinned = false
	for range 1 + laterEvery/pollEvery {
		d.poll(pollEvery)
	}
	if n, _ := d.overwrite(); n == 0 {
		t.Error("overwrites have not resumed")
	}
}

// TestIdleFullDisk: space that stays pinned causes no checkpoints while nothing is written.
func TestIdleFullDisk(t *testing.T) {
	d := newFullDisk(t, testMargin-1)
	d.pinned = true
	d.write(0, 1, Ordinary, 150*mib, 0)
	reclaims := 0
	for range 100 {
		d.poll(pollEvery)
		if d.reclaiming {
			reclaims++
		}
	}
	if reclaims != 1 {
		t.Errorf("%d checkpoints", reclaims)
	}
}

// TestAllowances: the volume that has filled the disk gets no more large writes, each volume leaves some of the margin
// to the next, and no number of volumes stops overwrites or locks.
func TestAllowances(t *testing.T) {
	const small = 64 << 10
	d := newFullDisk(t, 2*testMargin-1)
	if n := d.grow(1, Ordinary, mib); n > testMargin+3*mib {
		t.Errorf("large writes have taken %d MiB of the margin", (n-testMargin)/mib)
	}
	if n := d.grow(2, Bulk, small); n != 0 {
		t.Errorf("an import has taken %d bytes", n)
	}
	if n := d.grow(1, Ordinary, small); n == 0 || n > testMargin/3 {
		t.Errorf("small writes have taken %d MiB", n/mib)
	}
	if n := d.grow(3, Ordinary, mib); n < testMargin/16 {
		t.Errorf("another volume got %d MiB", n/mib)
	}
	for v := range layout.VolumeID(200) {
		d.grow(10+v, Ordinary, layout.BlockSize)
	}
	if d.usage.Free < testMargin/growthFloor {
		t.Errorf("growth has left %d MiB", d.usage.Free/mib)
	}
	if n := d.grow(1, Lock, layout.BlockSize); n == 0 {
		t.Error("a compare and write gets no new block")
	}
	if n, _ := d.overwrite(); n == 0 {
		t.Error("overwrites have no space")
	}

	d.usage = blockstore.Usage{Free: 2 * testMargin}
	d.poll(pollEvery)
	d.usage.Free = testMargin - 1
	d.poll(pollEvery)
	if n := d.grow(1, Ordinary, mib); n == 0 {
		t.Error("the allowance was not renewed when the disk had space")
	}
}

// TestWaitOfOneWrite: a write is rejected after its longest wait, although the disks of two voters wait in turn.
func TestWaitOfOneWrite(t *testing.T) {
	for growth, most := range map[int64]time.Duration{1: WaitMax, 0: overwriteWaitMax} {
		var s Shares
		w := Write{Bytes: 1, Growth: growth, Exact: true}
		for now := time.Duration(0); now <= most; now += time.Second {
			turn := layout.ChunkserverID(now / time.Second % 2)
			s.Note(1+turn, Report{Verdict: Low, Margin: Margin{Verdict: Low}}, now+time.Minute)
			s.Note(2-turn, Report{}, 0)
			s.Expire(now)
			if v, _ := s.Take(now, members, &w); (v == Full) != (now == most) || v == Open {
				t.Fatalf("growth %d: verdict %d after %v", growth, v, now)
			}
		}
		if v, _ := s.Take(most, members, &w); v != Low {
			t.Errorf("the host's next attempt: verdict %d", v)
		}
		s.Expire(most + retryGapMax + 1)
		if len(s.mu.waits) != 0 {
			t.Error("an abandoned write is remembered")
		}
	}
}

// TestVoterWithoutMargin: a full voter that reports no margin gets no overwrites, because it would not
// reclaim their space.
func TestVoterWithoutMargin(t *testing.T) {
	d := newFullDisk(t, testMargin-1)
	if _, decided := d.leaders[0].Take(d.now, members, &Write{Bytes: 1, Growth: 1}); decided {
		t.Error("a write was judged without its exact growth")
	}
	d.leaders[0].Note(3, Report{Verdict: Full}, time.Hour)
	if v := d.write(0, 1, Lock, layout.BlockSize, 0); v != Full {
		t.Errorf("verdict %d", v)
	}
}
