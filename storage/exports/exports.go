// Package exports sends what gateways export (targets, volumes and everything needed to serve them) as incremental
// updates, in messages of bounded size.
//
//	metaserver   set 1 ──┐            ┌── set 2
//	                     └── Parts ───┘
//	                           │  messages with new and changed elements, and the keys of removed ones
//	gateway      Set.Add ◄─────┘  the complete set, after the last message
//
// A set consists of several lists, each keyed by one field of its elements. An element is sent in full when anything in
// it has changed.
package exports

import (
	"cmp"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// PartBytes is the maximum size of a message, in bytes. A message with a single element may be larger.
const PartBytes = 1 << 20

// Parts returns the messages that turn old into now. A nil old is the empty set. It returns no messages if only the
// revision differs.
func Parts(old, now *metav1.Exports) []*metav1.Exports {
	p := &parts{revision: now.GetRevision(), cluster: now.GetClusterId()}
	diff(p, old.GetTargets(), now.GetTargets(), (*metav1.Target).GetIqn, targets, goneTargets)
	diff(p, old.GetVolumes(), now.GetVolumes(), (*metav1.Volume).GetId, volumes, goneVolumes)
	diff(p, old.GetCopysets(), now.GetCopysets(), (*metav1.Copyset).GetId, copysets, goneCopysets)
	diff(p, old.GetChunkservers(), now.GetChunkservers(), (*metav1.ChunkserverAddress).GetId, chunkservers, goneChunkservers)
	diff(p, old.GetGateways(), now.GetGateways(), (*metav1.Gateway).GetId, gateways, goneGateways)
	diff(p, old.GetReservations(), now.GetReservations(), (*metav1.VolumeReservations).GetVolume, reservations, goneReservations)
	if lost := now.GetLostChunkservers(); !slices.Equal(old.GetLostChunkservers(), lost) || len(p.out) > 0 && len(lost) > 0 {
		p.room(len(lost) * keyBytes(uint64(0))).LostChunkservers = lost // the last message of a revision has the whole list
	}
	if len(p.out) == 0 && (old == nil || !slices.Equal(old.GetClusterId(), now.GetClusterId())) {
		p.begin()
	}
	for _, m := range p.out[:max(len(p.out)-1, 0)] {
		m.More = true
	}
	return p.out
}

// parts are messages under construction.
type parts struct {
	revision int64
	cluster  []byte
	out      []*metav1.Exports
	size     int // of the last message, in bytes
}

func (p *parts) begin() *metav1.Exports {
	p.out = append(p.out, &metav1.Exports{Revision: p.revision, ClusterId: p.cluster, Difference: true, Gone: &metav1.ExportsGone{}})
	p.size = 0
	return p.out[len(p.out)-1]
}

// room returns a message with space for size more bytes.
func (p *parts) room(size int) *metav1.Exports {
	if len(p.out) == 0 || p.size > 0 && p.size+size > PartBytes {
		p.begin()
	}
	p.size += size
	return p.out[len(p.out)-1]
}

// elementOverhead is the maximum encoding overhead of an element in a message, in bytes.
const elementOverhead = 6

// diff adds the new and changed elements of now to list, and the keys of the elements that are only in old to gone.
func diff[K cmp.Ordered, T proto.Message](
	p *parts, old, now []T, key func(T) K, list func(*metav1.Exports) *[]T, gone func(*metav1.ExportsGone) *[]K,
) {
	was := make(map[K]T, len(old))
	for _, e := range old {
		was[key(e)] = e
	}
	for _, e := range now {
		before, ok := was[key(e)]
		delete(was, key(e))
		if ok && (any(before) == any(e) || proto.Equal(before, e)) {
			continue
		}
		l := list(p.room(proto.Size(e) + elementOverhead))
		*l = append(*l, e)
	}
	for _, k := range slices.Sorted(maps.Keys(was)) {
		g := gone(p.room(keyBytes(k)).GetGone())
		*g = append(*g, k)
	}
}

func keyBytes(key any) int {
	if s, ok := key.(string); ok {
		return len(s) + elementOverhead
	}
	return 10
}

// Set is the receiving end of one stream. Its zero value is empty.
type Set struct {
	targets      map[string]*metav1.Target
	volumes      map[uint64]*metav1.Volume
	copysets     map[uint64]*metav1.Copyset
	chunkservers map[uint64]*metav1.ChunkserverAddress
	gateways     map[uint64]*metav1.Gateway
	reservations map[uint64]*metav1.VolumeReservations
}

// Add applies a message. It returns the complete set after the last message of a revision, and nil before. The caller
// must not modify the elements. A message that is not incremental is returned as is.
func (s *Set) Add(m *metav1.Exports) *metav1.Exports {
	if !m.GetDifference() {
		return m
	}
	g := m.GetGone()
	merge(&s.targets, m.GetTargets(), g.GetTargets(), (*metav1.Target).GetIqn)
	merge(&s.volumes, m.GetVolumes(), g.GetVolumes(), (*metav1.Volume).GetId)
	merge(&s.copysets, m.GetCopysets(), g.GetCopysets(), (*metav1.Copyset).GetId)
	merge(&s.chunkservers, m.GetChunkservers(), g.GetChunkservers(), (*metav1.ChunkserverAddress).GetId)
	merge(&s.gateways, m.GetGateways(), g.GetGateways(), (*metav1.Gateway).GetId)
	merge(&s.reservations, m.GetReservations(), g.GetReservations(), (*metav1.VolumeReservations).GetVolume)
	if m.GetMore() {
		return nil
	}
	return &metav1.Exports{
		Revision: m.GetRevision(), ClusterId: m.GetClusterId(), LostChunkservers: m.GetLostChunkservers(),
		Targets: sorted(s.targets), Volumes: sorted(s.volumes), Copysets: sorted(s.copysets),
		Chunkservers: sorted(s.chunkservers), Gateways: sorted(s.gateways), Reservations: sorted(s.reservations),
	}
}

func merge[K cmp.Ordered, T any](into *map[K]T, list []T, gone []K, key func(T) K) {
	if *into == nil {
		*into = map[K]T{}
	}
	for _, k := range gone {
		delete(*into, k)
	}
	for _, e := range list {
		(*into)[key(e)] = e
	}
}

// sorted returns the elements in key order.
func sorted[K cmp.Ordered, T any](m map[K]T) []T {
	out := make([]T, 0, len(m))
	for _, k := range slices.Sorted(maps.Keys(m)) {
		out = append(out, m[k])
	}
	return out
}

func targets(m *metav1.Exports) *[]*metav1.Target                  { return &m.Targets }
func volumes(m *metav1.Exports) *[]*metav1.Volume                  { return &m.Volumes }
func copysets(m *metav1.Exports) *[]*metav1.Copyset                { return &m.Copysets }
func chunkservers(m *metav1.Exports) *[]*metav1.ChunkserverAddress { return &m.Chunkservers }
func gateways(m *metav1.Exports) *[]*metav1.Gateway                { return &m.Gateways }
func reservations(m *metav1.Exports) *[]*metav1.VolumeReservations { return &m.Reservations }

func goneTargets(g *metav1.ExportsGone) *[]string      { return &g.Targets }
func goneVolumes(g *metav1.ExportsGone) *[]uint64      { return &g.Volumes }
func goneCopysets(g *metav1.ExportsGone) *[]uint64     { return &g.Copysets }
func goneChunkservers(g *metav1.ExportsGone) *[]uint64 { return &g.Chunkservers }
func goneGateways(g *metav1.ExportsGone) *[]uint64     { return &g.Gateways }
func goneReservations(g *metav1.ExportsGone) *[]uint64 { return &g.Reservations }
