package copyset

import (
	"math/bits"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Window is the number of sequence numbers above the low-water mark for which outcomes can be stored. A client must
// keep fewer mutations than that in flight.
const Window = 8192

const (
	wordPlaces = 64
	// keptWords is the largest bitmap, in words, that an empty window retains.
	keptWords = 8
)

// window holds the outcomes of one (volume, initiator, epoch) above the low-water mark. Nearly all are OK and cost one
// bit; the others are in a map. There are many windows and most hold few outcomes, so the bitmap grows on demand.
type window struct {
	low layout.Seq
	// n is the number of outcomes.
	n int
	// done has a bit at seq%places for each outcome from low on. Its length is a power of two, or 0.
	done  []uint64
	other map[layout.Seq]Outcome
}

// inside reports whether seq is within the window.
func (w *window) inside(seq layout.Seq) bool { return seq >= w.low && seq-w.low < Window }

// places returns how many sequence numbers from low on the bitmap currently covers.
func (w *window) places() layout.Seq { return layout.Seq(len(w.done)) * wordPlaces }

// at returns the word and bit for seq, which the bitmap must cover.
func (w *window) at(seq layout.Seq) (word *uint64, bit uint64) {
	i := seq & (w.places() - 1)
	return &w.done[i/wordPlaces], 1 << (i % wordPlaces)
}

// lookup returns the stored outcome of seq.
func (w *window) lookup(seq layout.Seq) (Outcome, bool) {
	if seq < w.low || seq-w.low >= w.places() {
		return Outcome{}, false
	}
	if word, bit := w.at(seq); *word&bit == 0 {
		return Outcome{}, false
	}
	if o, ok := w.other[seq]; ok {
		return o, true
	}
	return Outcome{Code: OK}, true
}

// store records the outcome of seq, which must be within the window.
func (w *window) store(seq layout.Seq, o Outcome) {
	if seq-w.low >= w.places() {
		w.grow(seq)
	}
	word, bit := w.at(seq)
	if *word&bit == 0 {
		*word |= bit
		w.n++
	}
	if o == (Outcome{Code: OK}) {
		return
	}
	if w.other == nil {
		w.other = map[layout.Seq]Outcome{}
	}
	w.other[seq] = o
}

// grow extends the bitmap to cover seq.
func (w *window) grow(seq layout.Seq) {
	words := max(len(w.done), 1)
	for layout.Seq(words)*wordPlaces <= seq-w.low {
		words *= 2
	}
	old := *w
	w.done = make([]uint64, words)
	old.each(func(seq layout.Seq, _ Outcome) {
		word, bit := w.at(seq)
		*word |= bit
	})
}

// raise moves the low-water mark up to low, if that is higher, and forgets the outcomes below.
func (w *window) raise(low layout.Seq) {
	if low <= w.low {
		return
	}
	end := w.low + min(low-w.low, w.places())
	for seq := w.low; seq < end && w.n > 0; {
		word, bit := w.at(seq)
		step := layout.Seq(1)
		if bit == 1 && end-seq >= wordPlaces {
			bit = ^uint64(0)
			step = wordPlaces
		}
		w.n -= bits.OnesCount64(*word & bit)
		*word &^= bit
		seq += step
	}
	for seq := range w.other {
		if seq < low {
			delete(w.other, seq)
		}
	}
	w.low = low
	if w.n == 0 && len(w.done) > keptWords {
		w.done, w.other = nil, nil
	}
}

// each calls f for each stored outcome, in order of seq.
func (w *window) each(f func(layout.Seq, Outcome)) {
	for seq, left := w.low, w.n; left > 0; seq++ {
		if word, bit := w.at(seq); bit == 1 && *word == 0 {
			seq += wordPlaces - 1 // skip an empty word, the common case
			continue
		}
		if o, ok := w.lookup(seq); ok {
			f(seq, o)
			left--
		}
	}
}
