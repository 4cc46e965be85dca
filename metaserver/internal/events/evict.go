package events

import "slices"

// The capacity of the history.
const (
	eventsMax = 10_000
	bytesMax  = 4 << 20
)

// entry is an event in the history.
type entry struct {
	Event
	// size is that of its record.
	size int
	// stored means that the record is in etcd, or is being written.
	stored bool
}

// history holds events in the order of their ids.
type history struct {
	entries []*entry
	bytes   int
	kinds   map[Kind]int
	sources map[source]int
}

func newHistory() history { return history{kinds: map[Kind]int{}, sources: map[source]int{}} }

// add appends an entry, and returns those that it displaces.
func (h *history) add(e *entry) (evicted []*entry) {
	h.entries = append(h.entries, e)
	h.count(e, e.size)
	for len(h.entries) > eventsMax || h.bytes > bytesMax {
		i := h.victim()
		evicted = append(evicted, h.entries[i])
		h.count(h.entries[i], -h.entries[i].size)
		h.entries = slices.Delete(h.entries, i, i+1)
	}
	return evicted
}

func (h *history) count(e *entry, size int) {
	h.bytes += size
	h.kinds[e.Kind] += size
	h.sources[e.source()] += size
	if h.sources[e.source()] == 0 {
		delete(h.sources, e.source())
	}
}

// victim returns the index of the oldest entry of the kind that takes the most space. If one subject takes more than a
// quarter of that, it is the oldest entry of that subject.
func (h *history) victim() int {
	var kind Kind
	for k, size := range h.kinds {
		if size > h.kinds[kind] {
			kind = k
		}
	}
	var largest source
	for s, size := range h.sources {
		if s.kind == kind && size > h.sources[largest] {
			largest = s
		}
	}
	dominant := h.sources[largest] > h.kinds[kind]/4
	return slices.IndexFunc(h.entries, func(e *entry) bool { return e.Kind == kind && (!dominant || e.source() == largest) })
}
