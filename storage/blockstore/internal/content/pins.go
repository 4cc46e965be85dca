package content

import "sync/atomic"

// pins counts the readers of a content. A block that a reader may have found is not reused before the reader unpins it.
type pins struct {
	// readers counts the reads in progress that began in an even and in an odd epoch.
	readers [2]atomic.Int64
	// epoch is the epoch in which new readers start. Content.mu guards it.
	epoch uint64
}

// pin registers a reader and returns its slot. The caller holds Content.mu, at least shared, so that no reader is
// missed when the epoch advances.
func (p *pins) pin() (slot int) {
	slot = int(p.epoch & 1)
	p.readers[slot].Add(1)
	return slot
}

// Unpin releases the blocks of a lookup.
func (p *pins) Unpin(slot int) { p.readers[slot].Add(-1) }

// Pins counts pinned leaves by slot.
type Pins [2]int64

// UnpinAll releases all the pins in all and resets it.
func (p *pins) UnpinAll(all *Pins) {
	p.readers[0].Add(-all[0])
	p.readers[1].Add(-all[1])
	*all = Pins{}
}

// drained reports whether all readers that started in epoch or earlier have finished. To find out, it advances the
// epoch, which is possible when the previous epoch has no readers left, because the next one reuses its counter. The
// caller holds Content.mu.
func (p *pins) drained(epoch uint64) bool {
	for p.epoch < epoch+2 && p.readers[(p.epoch+1)&1].Load() == 0 {
		p.epoch++
	}
	return p.epoch >= epoch+2 || p.epoch == epoch+1 && p.readers[epoch&1].Load() == 0
}
