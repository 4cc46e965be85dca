package fill

import (
	"context"
	"math"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

func TestOnlySecondFetchGetsTheRestOfItsLeaf(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(4*mib, Range{mib, 100 * kib})
		w.on("read", time.Second, nil)
		r := newRig(t, w).change(withoutPass)
		r.mustFetch(mib, 4*kib)
		r.after(time.Minute)
		r.mustFetch(mib+96*kib, 8*kib)
		w.with(func() {
			if zero, ok := w.filled[mib+100*kib]; len(w.filled) != 3 || !ok || zero != 0 {
				t.Errorf("at the reply, the volume has %v", w.filled)
			}
		})
		r.after(time.Minute)
		if err := w.missing(Range{mib, leafSize}); err != nil || len(w.filled) != leafSize/blockSize || w.readBytes != leafSize+4*kib {
			t.Errorf("%d blocks are filled, and %d bytes were read: %v", len(w.filled), w.readBytes, err)
		}
	})
}

func TestFetchReadsAnExtentOfABackupOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(mib, Range{0, mib})
		r := newRig(t, w).change(withoutPass, func(s *metav1.FillSpec) { s.Source = &metav1.FillSpec_Backup{Backup: &metav1.BackupSource{}} })
		r.mustFetch(leafSize+8*kib, 4*kib)
		r.after(0)
		if err := w.missing(Range{leafSize, leafSize}); err != nil || w.count("read") != 1 {
			t.Errorf("%d reads: %v", w.count("read"), err)
		}
	})
}

func TestOverlappingFetchesAreMerged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(leafSize, Range{0, leafSize})
		w.on("read", time.Second, nil)
		r := newRig(t, w).change(withoutPass)
		var hosts sync.WaitGroup
		for i := range int64(32) {
			hosts.Go(func() {
				r.mustFetch(i*4*kib, 132*kib)
				if err := w.missing(Range{i * 4 * kib, 132 * kib}); err != nil {
					t.Error(err)
				}
			})
		}
		synctest.Wait()
		time.Sleep(time.Second)
		synctest.Wait()
		if w.readBytes != leafSize {
			t.Errorf("%d bytes were read", w.readBytes)
		}
		hosts.Wait()
	})
}

func TestSequentialReadAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(128*mib, Range{0, 128 * mib})
		w.on("read", 50*time.Millisecond, nil)
		r := newRig(t, w).change(withoutPass)
		began := time.Now()
		for at := int64(0); at < 64*mib; at += 64 * kib {
			if w.missing(Range{at, 64 * kib}) != nil {
				r.mustFetch(at, 64*kib)
				synctest.Wait()
			}
		}
		took := time.Since(began)
		r.after(time.Minute)
		if took > 30*50*time.Millisecond || w.readBytes > 64*mib+aheadMax+leafSize {
			t.Errorf("64 MiB took %v, and %d bytes were read", took, w.readBytes)
		}
	})
}

func TestFetchErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(mib-512, Range{0, mib})
		r := newRig(t, w).change(withoutPass)
		for _, c := range []struct {
			volume, offset, length int64
			want                   codes.Code
		}{
			{1, 0, 4 * kib, codes.NotFound},
			{0, 512, 4 * kib, codes.InvalidArgument},
			{0, 0, fetchMax + 4*kib, codes.InvalidArgument},
			{0, mib - 4*kib, 8 * kib, codes.OK}, // after a resize
			{0, math.MinInt64, 4 * kib, codes.OK},
		} {
			if _, err := r.fetch(c.volume, c.offset, c.length); status.Code(err) != c.want {
				t.Errorf("%+v: %v", c, err)
			}
		}
		r.after(0)
		for _, call := range []string{"read", "write"} {
			w.on(call, 0, errAway)
			if _, err := r.fetch(0, 0, 4*kib); status.Code(err) != codes.Unavailable || len(w.filled) != 1 {
				t.Errorf("%s fails: %v, and %d blocks are filled", call, err, len(w.filled))
			}
		}
	})
}

func TestFetchDoesNotWaitForOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, hanging := newWorld(64*mib, Range{0, 64 * mib}), newWorld(64*mib)
		w.hook = func(ctx context.Context, call string, offset int64) error {
			if call == "read" && offset < 32*mib {
				return wait.Sleep(ctx, time.Hour) // the pass
			}
			return nil
		}
		hanging.on("read", time.Hour, nil)
		r := newRig(t, w, hanging).change()
		go func() { _, _ = r.fetch(1, 0, fetchMax) }() // it ends with the test
		synctest.Wait()
		began := time.Now()
		r.mustFetch(32*mib, fetchMax)
		if err := w.missing(Range{32 * mib, fetchMax}); err != nil || time.Since(began) > 0 {
			t.Errorf("the fetch took %v: %v", time.Since(began), err)
		}
	})
}
