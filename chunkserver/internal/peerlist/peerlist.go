// Package peerlist stores the list of a disk's peers, with the progress of their creation or removal, so that recovery
// can undo or finish it after a crash.
//
// The list is the small file PEERS (magic "ashlarpr", version 1), with this little-endian record:
//
//	0  4  n
//	4     n × copyset:8 peer:8 state:1, sorted by copyset
//
// A copyset has two items if an earlier peer of it was removed from this disk. The first has the highest removed id,
// and the second is the current peer.
package peerlist

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/smallfile"
	"github.com/ashlar-storage/ashlar/internal/base/iolock"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// Name is the file's name.
const Name = "PEERS"

const entrySize = 17

// State is the stage of a peer's life cycle. The values are part of the format.
type State uint8

// The states. The zero State means that there is no peer.
const (
	// Creating: the store and log may be incomplete. Recovery undoes the creation.
	Creating State = 1
	Live     State = 2
	// Removing: recovery finishes the removal.
	Removing State = 3
	// Removed: the id is never reused.
	Removed State = 4
	// Distrusted: the content differs from the other replicas'. The peer is inactive until it is removed.
	Distrusted State = 5
)

// Record is the peer of one copyset.
type Record struct {
	Peer  layout.PeerID
	State State
	// Removed is the highest peer id removed from this disk. Set maintains it.
	Removed layout.PeerID
}

// after returns the record that follows old.
func (r Record) after(old Record) Record {
	r.Removed = old.Removed
	if r.State == Removed {
		r.Removed = max(r.Removed, r.Peer)
	}
	return r
}

// List is the peer list of one disk. It is safe for concurrent use.
type List struct {
	file smallfile.File
	mu   struct {
		iolock.Mutex
		peers map[layout.CopysetID]Record
	}
}

// Open reads the list in dir. A missing file is an empty list.
func Open(fs vfs.FS, dir string) (*List, error) {
	l := &List{file: smallfile.File{FS: fs, Dir: dir, Name: Name, Magic: "ashlarpr", Version: 1}}
	l.mu.peers = map[layout.CopysetID]Record{}
	b, err := l.file.Read()
	if err != nil {
		return nil, fmt.Errorf("peerlist: %w", err)
	}
	if b == nil {
		return l, nil
	}
	le := binary.LittleEndian
	if len(b) < 4 || len(b) != 4+entrySize*int(le.Uint32(b)) {
		return nil, errors.New("peerlist: the list is damaged")
	}
	for b = b[4:]; len(b) > 0; b = b[entrySize:] {
		id := layout.CopysetID(le.Uint64(b))
		l.mu.peers[id] = Record{Peer: layout.PeerID(le.Uint64(b[8:])), State: State(b[16])}.after(l.mu.peers[id])
	}
	return l, nil
}

// Set durably records a copyset's peer. On error the list is unchanged.
func (l *List) Set(id layout.CopysetID, r Record) error {
	l.mu.Lock()
	defer l.mu.Unlock() // held across I/O: changes are rare, and must reach the disk in call order
	next := maps.Clone(l.mu.peers)
	next[id] = r.after(next[id])
	le := binary.LittleEndian
	b := make([]byte, 4, 4+2*entrySize*len(next))
	add := func(id layout.CopysetID, p layout.PeerID, s State) {
		b = append(le.AppendUint64(le.AppendUint64(b, uint64(id)), uint64(p)), byte(s))
	}
	for _, id := range slices.SortedFunc(maps.Keys(next), cmp.Compare) {
		r := next[id]
		if r.Removed != 0 && (r.State != Removed || r.Peer != r.Removed) {
			add(id, r.Removed, Removed)
		}
		add(id, r.Peer, r.State)
	}
	le.PutUint32(b, uint32((len(b)-4)/entrySize))
	if err := l.file.Replace(b); err != nil {
		return fmt.Errorf("peerlist: %w", err)
	}
	l.mu.peers = next
	return nil
}

// Peer returns the record of a copyset, zero when there is none.
func (l *List) Peer(id layout.CopysetID) Record {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.peers[id]
}

// All returns a copy of all records.
func (l *List) All() map[layout.CopysetID]Record {
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.mu.peers)
}
