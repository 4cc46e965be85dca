package fill

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

func TestPassSuppliesOnlyData(t *testing.T) {
	for _, thick := range []bool{false, true} {
		bubble(t, fmt.Sprint("thick=", thick), func(t *testing.T) {
			w := newWorld(16*mib-512, Range{8 * kib, 3 * mib}, Range{3*mib + 64*kib, 4 * kib}, Range{15 * mib, mib})
			w.thick = thick
			p := newRig(t, w).change().mustEnd(w, 0)
			want := uint64(len(w.content) * blockSize)
			if thick {
				want = uint64(w.size)
			}
			if len(w.filled) != len(w.content) || p.GetDone() != want || p.GetTotal() != want {
				t.Errorf("%d blocks are filled, and %d have data; the progress is %v", len(w.filled), len(w.content), p)
			}
		})
	}
}

func TestPassNeedsNoSourceWhereAllIsFilled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(8*mib, Range{0, 8 * mib})
		r := newRig(t, w).change()
		w.with(func() {
			w.hook = func(_ context.Context, call string, _ int64) error {
				return map[string]error{"read": errAway, "data": errAway}[call]
			}
		})
		r.change(func(s *metav1.FillSpec) { s.Pass++ }).mustEnd(w, 0)
	})
}

// TestCompleteNeverPassesData fails, delays and cancels calls at random, while a host fetches and passes are replaced.
func TestCompleteNeverPassesData(t *testing.T) {
	for seed := range uint64(12) {
		bubble(t, fmt.Sprint(seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 0))
			var data []Range
			for range 20 {
				data = append(data, Range{rng.Int64N(5800) * blockSize, (1 + rng.Int64N(1<<rng.IntN(9))) * blockSize})
			}
			w := newWorld(24*mib, data...)
			w.thick = seed%3 == 0
			faults := rand.New(rand.NewPCG(seed, 1))
			w.hook = func(ctx context.Context, _ string, _ int64) error {
				var n int
				w.with(func() { n = faults.IntN(100) })
				if err := wait.Sleep(ctx, time.Duration(n)*5*time.Millisecond); err != nil || n%16 != 0 {
					return err
				}
				return []error{errAway, context.Canceled, context.DeadlineExceeded}[n%3]
			}
			r := newRig(t, w)
			if seed%2 == 0 {
				r.change(fromLUN)
			}
			r.change()
			for p := r.after(0); p.GetComplete() < uint64(w.size); p = r.after(200 * time.Millisecond) {
				if err := w.missing(Range{0, int64(p.GetComplete())}); err != nil || p.GetEnded() {
					t.Fatalf("%v: %v", p, err)
				}
				switch rng.IntN(20) {
				case 0:
					r.change(func(s *metav1.FillSpec) { s.Pass, s.From = s.GetPass()+1, p.GetComplete() })
				case 1:
					fetched := data[rng.IntN(len(data))]
					if _, err := r.fetch(0, fetched.Offset, fetched.Length); err == nil && w.missing(fetched) != nil {
						t.Fatalf("a fetch has succeeded, but %v", w.missing(fetched))
					}
				}
			}
			if err := w.missing(Range{0, w.size}); err != nil {
				t.Fatal(err)
			}
		})
	}
}

func TestTrouble(t *testing.T) {
	for call, ofSource := range map[string]bool{"read": true, "data": true, "reserved": true, "fingerprint": true, "write": false, "unfilled": false} {
		bubble(t, call, func(t *testing.T) {
			w := newWorld(4*mib, Range{0, 4 * mib})
			w.on(call, 0, errAway)
			r := newRig(t, w).change(fromLUN)
			if p := r.after(2 * time.Minute); p.GetComplete() != 0 || p.GetEnded() || p.GetTrouble() != "away" || p.GetSourceTrouble() != ofSource {
				t.Errorf("the progress is %v", p)
			}
			w.on(call, 0, nil)
			r.mustEnd(w, backoffMax)
		})
	}
}

func TestSilentSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(mib, Range{0, mib})
		w.on("read", time.Minute, nil)
		r := newRig(t, w)
		r.o.Admit = func(ctx context.Context, _ int) error { return wait.Sleep(ctx, time.Minute) }
		if p := r.change(fromLUN).after(time.Minute + silenceMax/2); p.GetTrouble() != "" {
			t.Errorf("the bandwidth limit counts as trouble: %v", p)
		}
		if p := r.after(silenceMax); !p.GetSourceTrouble() {
			t.Errorf("while a read hangs, the progress is %v", p)
		}
		began := time.Now()
		w.on("read", 0, nil)
		r.mustFetch(0, blockSize)
		if time.Since(began) > 0 {
			t.Error("a fetch has waited for the bandwidth limit")
		}
		r.mustEnd(w, time.Minute)
	})
}

func TestWrongListingIsRefused(t *testing.T) {
	for name, c := range map[string]struct {
		ranges []Range
		next   int64
	}{
		"no progress":   {nil, 4 * kib},
		"beyond end":    {nil, 2 * mib},
		"out of order":  {[]Range{{64 * kib, 4 * kib}, {8 * kib, 4 * kib}}, mib},
		"part of block": {[]Range{{8 * kib, 512}}, mib},
		"beyond next":   {[]Range{{8 * kib, 8 * kib}}, 12 * kib},
	} {
		l := listing{end: mib, list: func(context.Context, int64, int64) ([]Range, int64, error) { return c.ranges, c.next, nil }}
		if _, err := l.seek(t.Context(), 4*kib); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
}

func TestPassOverManySmallRanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = (2*listMax + 100) * blockSize
		w := newWorld(size, Range{0, size})
		for at := int64(0); at < size; at += 2 * blockSize {
			w.filled[at] = w.content[at]
		}
		newRig(t, w).change().mustEnd(w, 0)
		if reads := w.count("read"); reads > size/pieceMax+1 {
			t.Errorf("%d reads", reads)
		}
	})
}

func TestUnreadableBlocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(8*mib, Range{0, 8 * mib})
		w.bad = map[int64]bool{mib: true, 3 * mib: true, 3*mib + 4*kib: true, 5*mib + 8*kib: true}
		w.filled[mib] = w.content[mib] // a host has overwritten it
		r := newRig(t, w).change()
		p := r.after(0)
		if got := p.GetUnreadable(); !p.GetEnded() || p.GetComplete() != 3*mib || p.GetUnreadableBytes() != 12*kib || len(w.filled) != len(w.content)-3 ||
			len(got) != 2 || got[0].GetLength() != 8*kib || got[1].GetOffset() != 5*mib+8*kib {
			t.Fatalf("%d blocks are filled, and the progress is %v", len(w.filled), p)
		}
		r.mustFetch(5*mib, 8*kib)
		if unreadable, err := r.fetch(0, 5*mib, 12*kib); !unreadable || err != nil {
			t.Errorf("unreadable %v, error %v", unreadable, err)
		}
		r.after(0)
		w.with(func() { w.bad, w.readBytes = nil, 0 })
		r.change(func(s *metav1.FillSpec) { s.Pass, s.From = 9, p.GetComplete() }).mustEnd(w, 0)
		if w.readBytes != 12*kib {
			t.Errorf("the second pass has read %d bytes", w.readBytes)
		}
	})
}

func TestChangedSource(t *testing.T) {
	stopped := func(t *testing.T, r *rig, p *metav1.FillProgress) {
		t.Helper()
		_, err := r.fetch(0, 0, blockSize)
		if p.GetChanged() == "" || p.GetEnded() || p.GetComplete() != 0 || status.Code(err) != codes.Unavailable || !wait.Ready(r.News()) {
			t.Errorf("the progress is %v, and a fetch returns %v", p, err)
		}
	}
	bubble(t, "discarded during the pass", func(t *testing.T) {
		w := newWorld(32*mib, Range{0, 32 * mib})
		w.on("read", time.Second, nil)
		r := newRig(t, w).change(fromLUN)
		w.with(func() { clear(w.content) })
		stopped(t, r, r.after(time.Minute))
	})
	bubble(t, "before the pass", func(t *testing.T) {
		w := newWorld(mib, Range{0, mib})
		w.unreserved = true
		r := newRig(t, w).change(fromLUN, func(s *metav1.FillSpec) { s.GetLun().Fingerprint = []byte("other") })
		stopped(t, r, r.after(0))
		if len(w.filled) > 0 || w.count("reserve") > 0 {
			t.Error("the source was used")
		}
		r.change(func(s *metav1.FillSpec) { s.GetLun().Fingerprint = nil }).mustEnd(w, 0)
	})
	bubble(t, "without a reservation", func(t *testing.T) {
		w := newWorld(mib, Range{0, mib})
		r := newRig(t, w).change(fromLUN, func(s *metav1.FillSpec) { s.GetLun().NoReservation = true })
		if p := r.after(secondCheckAfter - time.Second); p.GetEnded() || len(p.GetFingerprint()) == 0 {
			t.Errorf("before the second fingerprint, the progress is %v", p)
		}
		r.mustEnd(w, time.Second)
	})
	for _, call := range []string{"read", "data", "reserved"} {
		bubble(t, call, func(t *testing.T) {
			w := newWorld(mib, Range{0, mib})
			w.on(call, 0, ErrChanged)
			r := newRig(t, w).change(fromLUN)
			w.on(call, 0, nil)
			stopped(t, r, r.after(time.Minute))
		})
	}
}

func TestPausedPassWatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(mib, Range{0, mib})
		r := newRig(t, w).change(fromLUN, func(s *metav1.FillSpec) { s.Paused = true })
		r.after(secondCheckAfter + 2*fingerprintEvery)
		if w.count("fingerprint") != 4 || w.count("reserved") != 14 || w.count("read") != 0 {
			t.Errorf("the calls are %v", w.calls)
		}
		w.with(func() { w.unreserved = true })
		r.after(reservationEvery)
		if w.count("fingerprint") != 5 || w.count("reserve") != 1 {
			t.Errorf("after the reservation has vanished, the calls are %v", w.calls)
		}
		r.change(func(s *metav1.FillSpec) { s.Paused = false }).mustEnd(w, 0)
	})
}

func TestChangedSpec(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(mib, Range{0, mib})
		w.on("read", time.Hour, nil)
		r := newRig(t, w).change(fromLUN)
		r.change(func(s *metav1.FillSpec) { s.Name, s.GetLun().Fingerprint = "renamed", r.progress(0).GetFingerprint() })
		if w.closed != 0 || w.count("locate") != 1 {
			t.Errorf("the source was closed %d times, and the calls are %v", w.closed, w.calls)
		}
		w.on("read", 0, nil)
		r.change(func(s *metav1.FillSpec) {
			s.GetLun().Access = &metav1.SanAccess{Login: &metav1.SanLogin{Secret: "new"}}
		}).mustEnd(w, 0)
		r.change(func(s *metav1.FillSpec) { s.Stopped = true })
		if _, err := r.fetch(0, 0, blockSize); w.closed != 2 || status.Code(err) != codes.Unavailable {
			t.Errorf("the source was closed %d times, and a fetch returns %v", w.closed, err)
		}
	})
}

func TestPassesTakeTurns(t *testing.T) {
	bubble(t, "equal", func(t *testing.T) {
		var worlds []*world
		for range 3 * turnsMax {
			w := newWorld(128 * mib)
			w.thick = true
			w.on("read", 2*time.Second, nil)
			worlds = append(worlds, w)
		}
		r := newRig(t, worlds...).change()
		r.after(13 * time.Second)
		for i := range worlds {
			if p := r.progress(i); p.GetComplete() < piecesMax*pieceMax || p.GetComplete() > 3*piecesMax*pieceMax {
				t.Errorf("fill %d: %v", i, p)
			}
		}
	})
	bubble(t, "sources that hang", func(t *testing.T) {
		worlds := []*world{newWorld(mib, Range{0, mib})}
		for range 2 * turnsMax {
			w := newWorld(mib, Range{0, mib})
			w.on("read", time.Hour, errors.New("timeout"))
			worlds = append(worlds, w)
		}
		r := newRig(t, worlds...)
		r.Update(r.specs[1:])
		synctest.Wait()
		r.change().mustEnd(worlds[0], 2*(turnLength+turnGrace))
	})
}
