// Package fair orders the waiting requests of several volumes by start-time fair queueing.
//
// Each volume has a start tag. Serving one of its requests advances the tag by the request's cost divided by the
// volume's weight, and the volume with the lowest tag is served next. A volume that had nothing waiting starts at the
// lowest tag of the others, so unused share is neither lost nor saved up.
//
// Small requests may run ahead of large ones, including those of their own volume, by a cost of at most lead. They
// are charged as usual, so a flood of them gets no more than its share.
//
// The package is pure: it has no clock and no lock.
package fair

import (
	"container/heap"
	"slices"
	"time"
)

const (
	// requestCost is the cost of a request without data.
	requestCost = 16 << 10
	// lead is the cost by which a volume's small requests may run ahead of large ones.
	lead = 2 << 20
	// waitMax is how long a request may wait before its volume is served regardless of its weight. Hosts usually time
	// out after 30 s.
	waitMax = 5 * time.Second
)

// Cost returns the cost of a request that transfers n bytes. The unit is a byte, and the request itself counts as
// 16 KiB.
func Cost(n int) int64 { return requestCost + int64(n) }

// Item is a request. Its fields must not change while it is in a queue.
type Item[T any] struct {
	Value  T
	Volume uint64
	// Weight is the volume's weight, at least 1. That of the latest item applies.
	Weight int
	Cost   int64
	Large  bool
	// Since is when the request began to wait. It orders the small and the large requests of one volume.
	Since time.Duration
}

// flow is the state of one volume.
type flow[T any] struct {
	start, weight float64
	small, large  []*Item[T] // by Since
	// ahead is the cost by which small requests have run ahead of the volume's own large ones.
	ahead int64
	// in is the heap that holds the flow at index, or nil if no request is waiting.
	in    *flows[T]
	index int
}

func (f *flow[T]) list(large bool) *[]*Item[T] {
	if large {
		return &f.large
	}
	return &f.small
}

// next returns the request that the volume sends next, or nil.
func (f *flow[T]) next() *Item[T] {
	switch {
	case len(f.small) > 0 && (len(f.large) == 0 || f.ahead < lead):
		return f.small[0]
	case len(f.large) > 0:
		return f.large[0]
	}
	return nil
}

// Queue holds waiting requests. The zero value is empty.
type Queue[T any] struct {
	volumes map[uint64]*flow[T]
	// small and large hold the flows whose next request is of that kind.
	small, large flows[T]
	// virtual is the lowest start tag at the time of the last Pop.
	virtual float64
	// n counts the waiting requests, and smalls the small ones among them.
	n, smalls int
}

// Len returns the number of waiting requests.
func (q *Queue[T]) Len() int { return q.n }

// HasLarge reports whether the next request of some volume is a large one.
func (q *Queue[T]) HasLarge() bool { return len(q.large) > 0 }

// HasSmall reports whether any small request is waiting.
func (q *Queue[T]) HasSmall() bool { return q.smalls > 0 }

// Push adds a request.
func (q *Queue[T]) Push(it *Item[T]) {
	f := q.volumes[it.Volume]
	if f == nil {
		if q.volumes == nil {
			q.volumes = map[uint64]*flow[T]{}
		}
		f = &flow[T]{}
		q.volumes[it.Volume] = f
	}
	f.start = max(f.start, q.virtual)
	f.weight = float64(it.Weight)
	list := f.list(it.Large)
	at := len(*list)
	for at > 0 && (*list)[at-1].Since > it.Since {
		at--
	}
	*list = slices.Insert(*list, at, it)
	q.n++
	if !it.Large {
		q.smalls++
	}
	q.place(f)
}

// Pop removes and returns the request whose turn it is, if fits accepts it. Otherwise it returns nil.
func (q *Queue[T]) Pop(fits func(*Item[T]) bool) *Item[T] {
	small := q.small.first()
	large := q.large.first()
	var f *flow[T]
	switch {
	case small != nil && (large == nil || small.start <= large.start+lead/small.weight) && fits(small.next()):
		f = small
	case large != nil && (small == nil || large.start <= small.start) && fits(large.next()):
		f = large
	default:
		return nil
	}
	q.virtual = f.start
	if large != nil {
		q.virtual = min(f.start, large.start)
	}
	it := f.next()
	f.start += float64(it.Cost) / f.weight
	if it.Large {
		f.ahead = max(f.ahead-it.Cost, 0)
	} else if len(f.large) > 0 {
		f.ahead += it.Cost
	}
	q.Remove(it)
	return it
}

// Remove removes a request without charging its volume, and reports whether it was waiting.
func (q *Queue[T]) Remove(it *Item[T]) bool {
	f := q.volumes[it.Volume]
	if f == nil {
		return false
	}
	list := f.list(it.Large)
	switch at := slices.Index(*list, it); {
	case at < 0:
		return false
	case at == 0:
		(*list)[0], *list = nil, (*list)[1:]
	default:
		*list = slices.Delete(*list, at, at+1)
	}
	q.place(f)
	q.n--
	if !it.Large {
		q.smalls--
	}
	if q.n == 0 { // nobody competes, so nobody owes anything
		clear(q.volumes)
		q.virtual = 0
	}
	return true
}

// Items returns the waiting requests, in an order that depends only on the calls so far.
func (q *Queue[T]) Items() []*Item[T] {
	all := make([]*Item[T], 0, q.n)
	for _, f := range slices.Concat(q.small, q.large) {
		all = append(append(all, f.small...), f.large...)
	}
	return all
}

// Promote gives the next turns to the volumes whose next request has waited too long. Without it, a low weight beside
// a high one would make commands time out.
func (q *Queue[T]) Promote(now time.Duration) {
	for _, h := range []*flows[T]{&q.small, &q.large} {
		for _, f := range *h {
			if now-f.next().Since > waitMax {
				f.start = q.virtual
			}
		}
		heap.Init(h)
	}
}

// place puts a changed flow into the heap for its next request.
func (q *Queue[T]) place(f *flow[T]) {
	if f.in != nil {
		heap.Remove(f.in, f.index)
	}
	switch it := f.next(); {
	case it == nil:
		f.in = nil
		return
	case it.Large:
		f.in = &q.large
	default:
		f.in = &q.small
	}
	heap.Push(f.in, f)
}

// flows is a heap of flows with waiting requests, by start tag and then by the age of the next request.
type flows[T any] []*flow[T]

func (h *flows[T]) first() *flow[T] {
	if len(*h) == 0 {
		return nil
	}
	return (*h)[0]
}

func (h *flows[T]) Len() int { return len(*h) }

func (h *flows[T]) Less(i, j int) bool {
	a, b := (*h)[i], (*h)[j]
	return a.start < b.start || a.start == b.start && a.next().Since < b.next().Since
}

func (h *flows[T]) Swap(i, j int) {
	s := *h
	s[i], s[j] = s[j], s[i]
	s[i].index, s[j].index = i, j
}

func (h *flows[T]) Push(x any) {
	f := x.(*flow[T])
	f.index, *h = len(*h), append(*h, f)
}

func (h *flows[T]) Pop() any {
	last := len(*h) - 1
	f := (*h)[last]
	(*h)[last], *h = nil, (*h)[:last]
	return f
}
