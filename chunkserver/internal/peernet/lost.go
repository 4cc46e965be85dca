package peernet

import (
	"context"
	"errors"
	"maps"
	"sync"
	"sync/atomic"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// errLost is the response to a lost chunkserver.
var errLost = errors.New("the caller was removed by a salvage; it can only join again with an empty directory")

// lostSet holds the chunkservers that salvages have removed, and ends their incoming streams and raft snapshots. Its
// zero value is empty.
type lostSet struct {
	ids atomic.Pointer[map[layout.ChunkserverID]bool] // nil while there is none
	mu  struct {
		sync.Mutex
		streams map[*context.CancelFunc]layout.ChunkserverID
	}
}

func (s *lostSet) has(id layout.ChunkserverID) bool {
	ids := s.ids.Load()
	return ids != nil && (*ids)[id]
}

// refuses reports whether the sender of a call may be lost. After a salvage, that includes one that does not name itself.
func (s *lostSet) refuses(id layout.ChunkserverID) bool {
	return s.has(id) || id == 0 && s.ids.Load() != nil
}

// watch returns a context that ends when the chunkserver is lost. The caller must call done.
func (s *lostSet) watch(parent context.Context, id layout.ChunkserverID) (ctx context.Context, done func()) {
	ctx, cancel := context.WithCancel(parent)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.has(id) {
		cancel()
	}
	if s.mu.streams == nil {
		s.mu.streams = map[*context.CancelFunc]layout.ChunkserverID{}
	}
	s.mu.streams[&cancel] = id
	return ctx, func() {
		cancel()
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.mu.streams, &cancel)
	}
}

// add adds chunkservers, and returns the new ones.
func (s *lostSet) add(ids []layout.ChunkserverID) (added []layout.ChunkserverID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, id := range ids {
		if !s.has(id) {
			added = append(added, id)
		}
	}
	if len(added) == 0 {
		return nil
	}
	next := map[layout.ChunkserverID]bool{}
	if old := s.ids.Load(); old != nil {
		maps.Copy(next, *old)
	}
	for _, id := range added {
		next[id] = true
	}
	s.ids.Store(&next)
	for cancel, id := range s.mu.streams {
		if next[id] {
			(*cancel)()
		}
	}
	return added
}

// salvageOf returns the number of the last salvage that the local replica has applied, or 0.
func (n *Net) salvageOf(id layout.CopysetID) uint64 {
	if h := n.host.Load(); h != nil {
		if g := (*h).Group(id); g != nil {
			return g.Salvage()
		}
	}
	return 0
}

// Refuse permanently ends all traffic with chunkservers that a salvage has removed, in both directions.
func (n *Net) Refuse(ids []layout.ChunkserverID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	added := n.lost.add(ids)
	if len(added) == 0 || n.ctx.Err() != nil {
		return
	}
	n.disconnectLocked(func(p *peer) bool { return n.lost.has(p.id) })
	for _, id := range added {
		if (*n.addresses.Load())[id] != "" {
			n.log.Info("refusing a lost chunkserver", zap.Uint64("lost", uint64(id)))
		}
	}
}
