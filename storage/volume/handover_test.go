package volume_test

import (
	"bytes"
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/storage/chunkclient"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/volume"
)

// process is a gateway's process with one handle.
type process struct {
	*volume.Handle
	cluster *fakeCluster
	meta    *absent
	router  *chunkclient.Router
	client  *volume.Client
}

func newProcess(t *testing.T, f *fakeCluster, meta *absent) *process {
	p := &process{cluster: f, meta: meta, router: f.router()}
	p.client = volume.New(p.router, meta, 1<<20, nil)
	t.Cleanup(func() { f.end(p.router, p.client) })
	return p
}

// firstProcess returns a process that has written ones to the first block.
func firstProcess(t *testing.T) *process {
	f := newFakeCluster(1, 3, 1)
	p := newProcess(t, f, &absent{Attacher: f})
	p.Handle = p.client.Open(placement(false), "iqn.a", 0, alwaysWanted)
	must(t, p.write(t.Context(), 1))
	return p
}

func (p *process) write(ctx context.Context, b byte) error {
	return p.WriteAt(ctx, bytes.Repeat([]byte{b}, 4096), 0)
}

// handOver ends p, and returns its successor.
func (p *process) handOver(t *testing.T, newProof func() volume.Proof) *process {
	state := p.Freeze()
	client := p.client.State()
	p.router.Close()
	p.Thaw()
	next := newProcess(t, p.cluster, p.meta)
	next.Handle = next.client.Restore(placement(false), "iqn.a", &state, newProof)
	next.client.Resume(client)
	next.Resume()
	return next
}

// lead makes a chunkserver the leader of all copysets. With one that does not exist, they have no quorum.
func (f *fakeCluster) lead(id layout.ChunkserverID) {
	f.Lock()
	defer f.Unlock()
	for c := range f.leaders {
		f.leaders[c] = id
	}
}

func (f *fakeCluster) highestEpoch() (e layout.Epoch) {
	f.Lock()
	defer f.Unlock()
	for _, fence := range f.fences {
		e = max(e, fence.Epoch)
	}
	return e
}

// TestSuccessorKeepsTheEpoch: every successor writes at once without a metaserver, and no write is taken for the retry of
// an earlier one.
func TestSuccessorKeepsTheEpoch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := firstProcess(t)
		began := time.Now()
		p.meta.away.Store(true)
		for b := byte(2); b < 10; b++ {
			p.Fence(nil)
			p = p.handOver(t, alwaysWanted)
			must(t, p.write(t.Context(), b))
			if got := p.cluster.first(); got != b {
				t.Fatalf("the medium has %d after writing %d", got, b)
			}
		}
		if e := p.cluster.highestEpoch(); e != 1 || p.meta.asked.Load() != 0 || time.Since(began) > 0 {
			t.Errorf("epoch %d, %d calls to the metaserver, after %v", e, p.meta.asked.Load(), time.Since(began))
		}
	})
}

// TestPauseIsAHang: after a handover and after a thaw, a write waits for a liveness check.
func TestPauseIsAHang(t *testing.T) {
	for _, thaw := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			g := newGate()
			p := firstProcess(t).handOver(t, g.proof)
			must(t, p.write(t.Context(), 2))
			g.close()
			if thaw {
				p.Freeze()
				p.Thaw()
			} else {
				p = p.handOver(t, g.proof)
			}
			if err := p.write(within(t, time.Minute), 3); err == nil || p.cluster.first() != 2 {
				t.Errorf("thaw %v: the write of a silent host took effect: %v", thaw, err)
			}
		})
	}
}

// TestSuccessorFences: the predecessor has a write in flight to a copyset without a quorum. A fence of the successor
// waits for that copyset, which then rejects the write.
func TestSuccessorFences(t *testing.T) {
	for _, canceled := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			old := firstProcess(t)
			f := old.cluster
			release := f.held()
			ctx, abort := context.WithCancel(t.Context())
			defer abort()
			go func() { _ = old.write(ctx, 2) }()
			synctest.Wait()
			if canceled {
				abort()
				synctest.Wait()
			}
			f.lead(99)
			fenced := make(chan struct{})
			old.handOver(t, alwaysWanted).Fence(func() { close(fenced) })
			select {
			case <-fenced:
				t.Error("the fence is complete, and the write can still take effect")
			case <-time.After(time.Minute):
			}
			f.lead(1)
			<-fenced
			release()
			synctest.Wait()
			if f.first() != 1 {
				t.Error("the write took effect after the fence")
			}
		})
	}
}

// TestPathMovesInThePause: the successor takes the path back under a higher epoch, also without a metaserver, and tells
// the metaserver later, also after another handover.
func TestPathMovesInThePause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := firstProcess(t).handOver(t, alwaysWanted)
		other := newProcess(t, p.cluster, p.meta)
		other.Handle = other.client.Open(placement(false), "iqn.a", 0, alwaysWanted)
		must(t, other.write(t.Context(), 2))
		p.meta.away.Store(true)
		must(t, p.write(t.Context(), 3))
		own := p.cluster.highestEpoch()
		if own != layout.Epoch(1).Above(2) || p.cluster.first() != 3 {
			t.Fatalf("epoch %d, the medium has %d", own, p.cluster.first())
		}
		next := p.handOver(t, alwaysWanted)
		p.client.Wait()
		if s := next.client.State(); !s.Outage || len(s.Owed) != 1 || s.Owed[0].Seen != own {
			t.Errorf("the successor owes the metaserver %+v", s)
		}
	})
}

// TestSuccessorAndCompareAndWrite: an acknowledgement that did not reach its copyset is repeated. If the initiator may not
// have the response, the next command takes a new epoch, in which the copyset recognizes a retry.
func TestSuccessorAndCompareAndWrite(t *testing.T) {
	for _, answered := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			p := firstProcess(t)
			f := p.cluster
			received, err := p.CompareAndWrite(t.Context(), bytes.Repeat([]byte{1}, 512), make([]byte, 512), 0)
			must(t, err)
			f.lead(99)
			wantEpoch := layout.Epoch(2)
			wantKnown := []exchanged(nil)
			if answered {
				received(true)
				wantEpoch = 1
				wantKnown = []exchanged{{placement(false).Ranges[0].Copysets[0], 7, 1, 2}}
			}
			p = p.handOver(t, alwaysWanted).handOver(t, alwaysWanted)
			f.lead(1)
			time.Sleep(time.Minute)
			must(t, p.handOver(t, alwaysWanted).write(t.Context(), 2))
			synctest.Wait()
			if e := f.highestEpoch(); e != wantEpoch || !slices.Equal(f.known, wantKnown) {
				t.Errorf("answered %v: epoch %d, acknowledged %v", answered, e, f.known)
			}
		})
	}
}
