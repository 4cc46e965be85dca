package fill

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
)

// snapshot is the source of a world as a volumeio.Snapshot, whose bad blocks are lost.
type snapshot struct{ w *world }

func (s snapshot) Size() int64 { return s.w.size }

func (s snapshot) Read(ctx context.Context, offset int64, data []byte, _ []uint32) error {
	err := s.w.Read(ctx, offset, data, Background)
	if errors.Is(err, ErrUnreadable) {
		return volumeio.ErrLost
	}
	return err
}

func (s snapshot) Changes(ctx context.Context, _ volumeio.Snapshot, offset, length int64, f func(volumeio.Range) error) error {
	return s.w.call(ctx, "data", offset, func() (err error) {
		for at := offset; at < offset+length && err == nil; at += blockSize {
			if s.w.content[at] != 0 {
				err = f(volumeio.Range{Offset: at, Length: blockSize, Data: true, Lost: s.w.bad[at]})
			}
		}
		return err
	})
}

func TestSnapshotAsSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(8*mib, Range{0, mib}, Range{6 * mib, mib})
		w.bad[6*mib+8*kib] = true
		w.on("data", 0, volumeio.ErrGone)
		r := newRig(t, w)
		r.o = Options{Log: zap.NewNop(), Text: testText, Open: func(*metav1.FillSpec, Hooks) (Source, Target, error) {
			return FromSnapshot(snapshot{w}), w, nil
		}}
		if p := r.change().after(time.Minute); p.GetComplete() != 0 || !p.GetSourceTrouble() || p.GetUnreadableBytes() != 0 {
			t.Errorf("with a deleted snapshot, the progress is %v", p)
		}
		w.on("data", 0, nil)
		if p := r.after(backoffMax); !p.GetEnded() || p.GetComplete() != 6*mib+8*kib || p.GetUnreadableBytes() != blockSize || len(w.filled) != len(w.content)-1 {
			t.Errorf("%d blocks are filled, and the progress is %v", len(w.filled), p)
		}
		if reads := w.count("read"); reads != 4 {
			t.Errorf("%d reads, want one for each range of data, and two around the lost block", reads)
		}
	})
}
