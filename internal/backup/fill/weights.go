package fill

import (
	"context"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

// parts is the number of equal parts into which weights divide a volume.
const parts = 256

// weights says roughly where the data of a source is. It serves only to show the progress.
type weights struct {
	size int64
	data [parts]float64
}

func (w *weights) part(i int64) Range { return between(w.size*i/parts, w.size*(i+1)/parts) }

// add spreads some data evenly over a range.
func (w *weights) add(r Range, data int64) {
	for i := r.Offset * parts / w.size; i < parts && w.part(i).Offset < r.End(); i++ {
		w.data[i] += float64(data) * float64(w.part(i).within(r).Length) / float64(r.Length)
	}
}

// below returns the bytes of data in the parts that end at or below an offset.
func (w *weights) below(offset int64) int64 {
	sum := 0.5
	for i := int64(0); i < parts && w.part(i).End() <= offset; i++ {
		sum += w.data[i]
	}
	return int64(sum)
}

// weigh finds the weights of the source, unless an earlier pass has. The pass reports the errors of the source.
func (f *fill) weigh(ctx context.Context) {
	for f.weight.Load() == nil {
		w := &weights{size: f.size}
		if f.addWeights(ctx, w) == nil {
			f.weight.Store(w)
		} else if wait.Sleep(ctx, backoffMax) != nil {
			return
		}
	}
}

func (f *fill) addWeights(ctx context.Context, w *weights) error {
	if weigher, ok := f.source.(Weigher); ok {
		return weigher.Weigh(ctx, w.add)
	}
	data := listing{list: f.data, end: f.size}
	for at := int64(0); at < f.size; {
		r, err := data.seek(ctx, at)
		if err != nil {
			return err
		}
		if r.Length > 0 {
			w.add(r, r.Length)
		}
		at = r.End()
	}
	return nil
}
