package raftlog

import (
	"errors"
	"fmt"
	"hash/crc32"
	"sync"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog/internal/codec"
)

// Extent is a run of blocks of the disk's data file.
type Extent = codec.Extent

// Sidecar stores the tails of large entries, their payloads, where they will stay once applied, so that they are
// written only once. StoreTails calls Tail and Store, and Sync may overlap both. The log writer calls
// Release; any goroutine may call Load.
type Sidecar interface {
	// Tail returns how many bytes at the end of the entry's data the sidecar should store (0 for none), and their
	// CRC32C. The CRC may be derived from checksums in the entry, which saves a second pass over the bytes.
	Tail(e *raftpb.Entry) (n int, crc uint32)
	// Store writes tails, in parallel if possible, and returns their locations. They need not be durable yet. After an
	// error none is stored, and the entries are written to the log in full.
	Store(tails [][]byte) ([][]Extent, error)
	// Sync makes all stored tails durable. An error fails the log.
	Sync() error
	// Load reads a tail back.
	Load(extents []Extent, tail []byte) error
	// Release is called when the removal of the entries that used the extents is durable.
	Release(extents []Extent)
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Attach sets the log's sidecar. Call it once, before the first Append. It calls hold with the extents of each retained
// entry, which must not be used for anything else until Release. A log with sideloaded entries must not be used without
// a sidecar.
func (l *Log) Attach(s Sidecar, hold func([]Extent) error) error {
	l.w.Lock()
	defer l.w.Unlock()
	for _, g := range l.groups() {
		g.mu.RLock()
		var refs []*codec.Tail
		for i := range g.mu.slots {
			if r := g.mu.slots[i].side; r != nil {
				refs = append(refs, r)
			}
		}
		g.mu.RUnlock()
		for _, r := range refs {
			if err := hold(r.Extents); err != nil {
				return fmt.Errorf("raftlog: copyset %d: %w", g.id, err)
			}
		}
	}
	l.side = s
	l.sideLoad.Store(&s)
	return nil
}

// Extents returns the location of an entry's tail, or nil if the entry is not sideloaded. The entry must stay in the
// log while the extents are in use.
func (g *Group) Extents(index, term uint64) []Extent {
	g.mu.RLock()
	defer g.mu.RUnlock()
	if g.mu.removed || index <= g.mu.trunc || index > g.lastLocked() {
		return nil
	}
	if s := &g.mu.slots[index-g.mu.trunc-1]; s.side != nil && s.term == term {
		return s.side.Extents
	}
	return nil
}

// sideloads is the state that StoreTails keeps between calls.
type sideloads struct {
	mu    sync.Mutex
	tails [][]byte
}

// errTailsUnsynced fails the Append of an update that SyncTails has not seen.
var errTailsUnsynced = errors.New("StoreTails was not followed by SyncTails")

// StoreTails writes the tails of the updates' entries to the sidecar, so that an Append of the updates writes only their
// locations. SyncTails must follow. It runs concurrently with Appends and SyncTails of other updates, and does not block
// them. If the sidecar has no space, the entries are written to the log in full. An update that ends up not being appended
// must be passed to Unload.
func (l *Log) StoreTails(updates []Update) {
	if l.side == nil || l.failed.Load() != nil {
		return
	}
	l.loads.mu.Lock()
	defer l.loads.mu.Unlock()
	tails := l.loads.tails[:0]
	for i := range updates {
		tails = l.collectTails(&updates[i], tails)
	}
	l.loads.tails = tails
	defer clear(tails)
	if len(tails) == 0 {
		return
	}
	extents, err := l.side.Store(tails)
	for i := range updates {
		u := &updates[i]
		if err != nil {
			u.refs = nil
		}
		for _, r := range u.refs {
			if r != nil {
				r.Extents, extents = extents[0], extents[1:]
				u.unsynced = errTailsUnsynced
			}
		}
	}
}

// SyncTails makes the tails durable that earlier calls of StoreTails have written for the updates, with one sync. If that
// fails, so does their Append.
func (l *Log) SyncTails(updates []Update) {
	var err error
	synced := false
	for i := range updates {
		if u := &updates[i]; u.refs != nil {
			if !synced {
				err = l.side.Sync()
				synced = true
			}
			u.unsynced = err
		}
	}
}

// collectTails records which entries of an update have a tail, and appends these to tails.
func (l *Log) collectTails(u *Update, tails [][]byte) [][]byte {
	for k, e := range u.Entries {
		n, crc := l.side.Tail(e)
		if n <= 0 {
			continue
		}
		if u.refs == nil {
			u.refs = make([]*codec.Tail, len(u.Entries))
		}
		data := e.GetData()
		u.refs[k] = &codec.Tail{Size: len(data), Bytes: n, CRC: crc}
		tails = append(tails, data[len(data)-n:])
	}
	return tails
}

// Unload releases the tails that StoreTails stored for an update that will not be appended.
func (l *Log) Unload(u *Update) {
	for _, r := range u.refs {
		if r != nil {
			l.side.Release(r.Extents)
		}
	}
	u.refs = nil
}

// droppedTails holds the extents of the entries that batch seq or an earlier one dropped.
type droppedTails struct {
	seq     uint64
	extents []Extent
}

// releaseTails releases the extents of entries whose removal is durable.
func (l *Log) releaseTails() {
	if len(l.cache.dropped) > 0 {
		l.tails = append(l.tails, droppedTails{seq: l.seq, extents: l.cache.dropped})
		l.cache.dropped = nil
	}
	for len(l.tails) > 0 && l.tails[0].seq <= l.durable {
		if l.side != nil {
			l.side.Release(l.tails[0].extents)
		}
		l.tails = l.tails[1:]
	}
}

// headOf returns the part of a sideloaded entry that is in the log; p is the record's payload.
func (s *slot) headOf(p []byte, id layout.CopysetID) ([]byte, error) {
	if _, head, ok := codec.ParseTail(p); ok {
		return head, nil
	}
	return nil, s.corrupt(id, "a sideloaded entry does not read back as written")
}

// Whole returns the complete data of an entry that Heads returned, and the location of its tail, like Extents. If the
// tail is damaged or unreadable, it returns the available data and a *TailError. If the entry is no longer in the
// log, it returns raft.ErrCompacted and no data.
func (g *Group) Whole(e *raftpb.Entry) ([]byte, []Extent, error) {
	g.mu.RLock()
	index := e.GetIndex()
	if g.mu.removed || index <= g.mu.trunc || index > g.lastLocked() {
		g.mu.RUnlock()
		return nil, nil, raft.ErrCompacted
	}
	s := g.mu.slots[index-g.mu.trunc-1]
	g.mu.RUnlock()
	switch {
	case s.side == nil:
		return e.GetData(), nil, nil
	case len(e.GetData()) == s.side.Size:
		return e.GetData(), s.side.Extents, nil
	}
	data, err := g.log.loadTail(g, index, &s, e.GetData())
	return data, s.side.Extents, err
}

// loadTail returns the data of a sideloaded entry, given the head that is stored in the log. It also returns the data
// if the tail is damaged.
func (l *Log) loadTail(g *Group, index uint64, s *slot, head []byte) ([]byte, error) {
	side := l.sideLoad.Load()
	r := s.side
	if side == nil || len(head) != r.Size-r.Bytes {
		return nil, s.corrupt(g.id, "a sideloaded entry does not read back as written")
	}
	data := make([]byte, r.Size)
	copy(data, head)
	var err error
	errLoad := (*side).Load(r.Extents, data[len(head):])
	if errLoad != nil {
		err = s.unreadable(g.id, errLoad)
	} else if crc32.Checksum(data[len(head):], castagnoli) != r.CRC {
		err = s.corrupt(g.id, "the payload of a sideloaded entry is damaged")
	}
	// The blocks were valid only if the entry is still in the log.
	if !g.has(index, s) {
		return nil, raft.ErrCompacted
	}
	if err != nil {
		return data, &TailError{CRC: r.CRC, Load: errLoad, Err: err}
	}
	return data, nil
}

// has reports whether the entry of s is still in the log, possibly moved.
func (g *Group) has(index uint64, s *slot) bool {
	g.mu.RLock()
	defer g.mu.RUnlock()
	return !g.mu.removed && index > g.mu.trunc && index <= g.lastLocked() && g.mu.slots[index-g.mu.trunc-1].side == s.side
}
