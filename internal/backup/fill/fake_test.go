package fill

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	workerv1 "github.com/ashlar-storage/ashlar/api/worker/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const kib, mib = 1 << 10, 1 << 20

var errAway = errors.New("away")

// world is a source and the volume that is filled from it. A block is represented by its first 8 bytes.
type world struct {
	sync.Mutex
	size int64
	// content has the blocks of the source that have data, by offset. bad has its unreadable ones.
	content map[int64]uint64
	bad     map[int64]bool
	thick   bool
	// filled has the blocks of the volume that are not unfilled.
	filled map[int64]uint64
	// hook is called without the lock before each call, and may delay or fail it.
	hook              func(ctx context.Context, call string, offset int64) error
	calls             map[string]int
	readBytes, closed int64
	unreserved        bool
}

func newWorld(size int64, data ...Range) *world {
	w := &world{size: size, content: map[int64]uint64{}, bad: map[int64]bool{}, filled: map[int64]uint64{}, calls: map[string]int{}}
	for _, r := range data {
		for at := r.Offset; at < r.End(); at += blockSize {
			w.content[at] = uint64(at) + 1
		}
	}
	return w
}

func (w *world) with(f func()) {
	w.Lock()
	defer w.Unlock()
	f()
}

// call calls the hook, and then f with the lock.
func (w *world) call(ctx context.Context, name string, offset int64, f func() error) error {
	w.Lock()
	w.calls[name]++
	hook := w.hook
	w.Unlock()
	if hook != nil {
		if err := hook(ctx, name, offset); err != nil {
			return err
		}
	}
	w.Lock()
	defer w.Unlock()
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return f()
}

// on makes the calls of one name take some time, and then return err.
func (w *world) on(name string, delay time.Duration, err error) {
	w.with(func() {
		w.hook = func(ctx context.Context, call string, _ int64) error {
			if call != name {
				return nil
			}
			return errors.Join(wait.Sleep(ctx, delay), err)
		}
	})
}

func (w *world) count(name string) (n int) {
	w.with(func() { n = w.calls[name] })
	return n
}

func (w *world) Read(ctx context.Context, offset int64, data []byte, _ Priority) error {
	return w.call(ctx, "read", offset, func() error {
		w.readBytes += int64(len(data))
		clear(data)
		for at := 0; at < len(data); at += blockSize {
			if w.bad[offset+int64(at)] {
				return ErrUnreadable
			}
			binary.LittleEndian.PutUint64(data[at:], w.content[offset+int64(at)])
		}
		return nil
	})
}

func (w *world) Data(ctx context.Context, offset, end int64) (data []Range, next int64, err error) {
	next = min(end, offset+5*mib)
	err = w.call(ctx, "data", offset, func() error {
		for at := offset; at < next; at += blockSize {
			if w.thick || w.content[at] != 0 {
				data = AppendRange(data, Range{at, blockSize})
			}
		}
		return nil
	})
	return data, next, err
}

func (w *world) Close() { w.with(func() { w.closed++ }) }

func (w *world) Locate(ctx context.Context) error {
	return w.call(ctx, "locate", 0, func() error { return nil })
}

func (w *world) supply(ctx context.Context, name string, r Range, value func(at int64) uint64) error {
	return w.call(ctx, name, r.Offset, func() error {
		for at := r.Offset; at < r.End(); at += blockSize {
			if _, ok := w.filled[at]; !ok {
				w.filled[at] = value(at - r.Offset)
			}
		}
		return nil
	})
}

func (w *world) Write(ctx context.Context, offset int64, data []byte, crcs []uint32) error {
	if layout.VerifyBlocks(data, crcs) >= 0 {
		panic("wrong checksums")
	}
	return w.supply(ctx, "write", Range{offset, int64(len(data))}, func(at int64) uint64 { return binary.LittleEndian.Uint64(data[at:]) })
}

func (w *world) Zero(ctx context.Context, offset, length int64) error {
	return w.supply(ctx, "zero", Range{offset, length}, func(int64) uint64 { return 0 })
}

func (w *world) Unfilled(ctx context.Context, offset, length int64, f func(volumeio.Range) error) error {
	return w.call(ctx, "unfilled", offset, func() error {
		for at := offset; at < offset+length; at += blockSize {
			if _, ok := w.filled[at]; ok {
				continue
			}
			if err := f(volumeio.Range{Offset: at, Length: blockSize}); err != nil {
				return err
			}
		}
		return nil
	})
}

// missing returns an error if a block of r has data in the source and is unfilled, or is filled with something else.
func (w *world) missing(r Range) error {
	w.Lock()
	defer w.Unlock()
	for at := r.Offset; at < r.End(); at += blockSize {
		if w.filled[at] != w.content[at] {
			return fmt.Errorf("the block at offset %d has %d, want %d", at, w.filled[at], w.content[at])
		}
	}
	return nil
}

// lun is a world as a Mutable.
type lun struct{ *world }

func (l lun) Fingerprint(ctx context.Context) (sum []byte, err error) {
	err = l.call(ctx, "fingerprint", 0, func() error {
		sum = new(sha256.Sum256(fmt.Append(nil, l.content[0])))[:]
		return nil
	})
	return sum, err
}

func (l lun) Reserved(ctx context.Context) (ok bool, err error) {
	err = l.call(ctx, "reserved", 0, func() error { ok = !l.unreserved; return nil })
	return ok, err
}

func (l lun) Reserve(ctx context.Context) error {
	return l.call(ctx, "reserve", 0, func() error { l.unreserved = false; return nil })
}

// rig is a Set with a fill of each world. The id of a volume is its index, and the number of its pass one more.
type rig struct {
	*Set
	t     *testing.T
	specs []*metav1.FillSpec
}

func testText(_ *metav1.FillSpec, err error) string { return err.Error() }

// newRig returns a rig whose fills start with the first change.
func newRig(t *testing.T, worlds ...*world) *rig {
	r := &rig{t: t, Set: New(Options{Log: zap.NewNop(), Text: testText, Refresh: context.Cause, Open: func(spec *metav1.FillSpec, _ Hooks) (Source, Target, error) {
		w := worlds[spec.GetVolume()]
		if spec.GetLun() != nil {
			return lun{w}, w, nil
		}
		return w, w, nil
	}})}
	t.Cleanup(r.Close)
	for i, w := range worlds {
		r.specs = append(r.specs, &metav1.FillSpec{Volume: uint64(i), Number: 7, Pass: uint64(i + 1), Target: &metav1.VolumeVersion{Size: uint64(w.size)}})
		r.specs[i].Source = &metav1.FillSpec_Snapshot{Snapshot: &metav1.VolumeVersion{Volume: uint64(i)}}
	}
	return r
}

// change changes all specs, and waits until nothing happens any more without the passing of time.
func (r *rig) change(changes ...func(*metav1.FillSpec)) *rig {
	for i := range r.specs {
		r.specs[i] = proto.CloneOf(r.specs[i])
		for _, f := range changes {
			f(r.specs[i])
		}
	}
	r.Update(r.specs)
	synctest.Wait()
	return r
}

func withoutPass(s *metav1.FillSpec) { s.Pass = 0 }

func fromLUN(s *metav1.FillSpec) { s.Source = &metav1.FillSpec_Lun{Lun: &metav1.LunSource{}} }

// after returns the progress of the first fill after some time.
func (r *rig) after(d time.Duration) *metav1.FillProgress {
	time.Sleep(d)
	synctest.Wait()
	return r.progress(0)
}

func (r *rig) progress(volume int) *metav1.FillProgress {
	for _, p := range r.Progress() {
		if p.GetPass() == r.specs[volume].GetPass() {
			return p
		}
	}
	return nil
}

func (r *rig) fetch(volume, offset, length int64) (unreadable bool, err error) {
	reply, err := r.Fetch(r.t.Context(), &workerv1.FetchRequest{Volume: uint64(volume), Number: 7, Offset: uint64(offset), Length: uint64(length)})
	return reply.GetUnreadable(), err
}

func (r *rig) mustFetch(offset, length int64) {
	r.t.Helper()
	if unreadable, err := r.fetch(0, offset, length); unreadable || err != nil {
		r.t.Errorf("fetch at offset %d: unreadable %v, error %v", offset, unreadable, err)
	}
}

// mustEnd checks that the first fill is complete after some time.
func (r *rig) mustEnd(w *world, d time.Duration) *metav1.FillProgress {
	r.t.Helper()
	p := r.after(d)
	if err := w.missing(Range{0, w.size}); err != nil || !p.GetEnded() || p.GetComplete() != uint64(w.size) || p.GetTrouble() != "" {
		r.t.Fatalf("the pass has not ended: %v, %v", p, err)
	}
	return p
}

func bubble(t *testing.T, name string, f func(*testing.T)) {
	t.Run(name, func(t *testing.T) { synctest.Test(t, f) })
}
