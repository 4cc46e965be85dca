package volume_test

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/volume"
)

// TestSilentCopyset: writes that wait for a copyset without a leader, more of them than may be on their way, keep no write in another one
// from being done. Nor do those that wait for a host which shows nothing.
func TestSilentCopyset(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(1, 3, 1)
		r := f.router()
		c := volume.New(r, f, 4096, nil)
		block := bytes.Repeat([]byte{1}, 4096)
		g := newGate()
		h := c.Open(placement(false), "iqn.a", 0, g.proof)
		other := c.Open(placement(false), "iqn.b", 0, alwaysWanted)
		must(t, h.WriteAt(t.Context(), block, 0))
		must(t, other.WriteAt(t.Context(), block, chunkSize))
		first, _ := placement(false).Split(nil, 0, 4096)
		lead := func(by layout.ChunkserverID) {
			f.Lock()
			defer f.Unlock()
			f.leaders[first[0].Copyset] = by
		}
		lead(99)
		stuck := make(chan error, 2)
		for range cap(stuck) {
			go func() { stuck <- h.WriteAt(t.Context(), block, 0) }()
		}
		check := func(when string) {
			t.Helper()
			time.Sleep(5 * time.Second)
			done := make(chan error, 1)
			go func() { done <- other.WriteAt(t.Context(), block, chunkSize) }()
			select {
			case err := <-done:
				must(t, err)
			case <-time.After(time.Minute):
				t.Errorf("%s: a write in another copyset waits", when)
			}
		}
		check("without a leader")
		g.close()
		lead(1)
		check("without a sign of the host")
		g.open()
		for range cap(stuck) {
			must(t, <-stuck)
		}
		r.Close()
		f.wg.Wait()
	})
}

// TestSilentCopysetOfTheSameHost: a write that waits for a copyset without a leader keeps none of the same initiator in another copyset
// from being done, however many there are.
func TestSilentCopysetOfTheSameHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(1, 3, 1)
		r := f.router()
		c := volume.New(r, f, 1<<20, nil)
		block := bytes.Repeat([]byte{1}, 512)
		h := c.Open(placement(false), "iqn.a", 0, alwaysWanted)
		must(t, h.WriteAt(t.Context(), block, 0))
		must(t, h.WriteAt(t.Context(), block, chunkSize))
		first, _ := placement(false).Split(nil, 0, 512)
		lead := func(by layout.ChunkserverID) {
			f.Lock()
			defer f.Unlock()
			f.leaders[first[0].Copyset] = by
		}
		lead(99)
		stuck := make(chan error, 1)
		go func() { stuck <- h.WriteAt(t.Context(), block, 0) }()
		done := make(chan error, 1)
		go func() {
			var err error
			for range 10_000 {
				if err = h.WriteAt(t.Context(), block, chunkSize); err != nil {
					break
				}
			}
			done <- err
		}()
		select {
		case err := <-done:
			must(t, err)
		case <-time.After(10 * time.Minute):
			t.Error("writes in another copyset wait")
		}
		lead(1)
		must(t, <-stuck)
		r.Close()
		f.wg.Wait()
	})
}
