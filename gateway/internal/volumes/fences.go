package volumes

import (
	"maps"
	"slices"
	"sync"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// fences tracks the unfinished fences of each volume. A fence completes when the copysets have responded to its handle.
// If a copyset has no quorum, it completes when a logical unit reset has invalidated all earlier commands. The zero
// value is empty.
type fences struct {
	mu   sync.Mutex
	open map[layout.VolumeID]map[*fence]struct{}
}

// fence is an unfinished fence with its completion callback.
type fence struct{ done func() }

// begin adds a fence. The returned function completes it and calls done.
func (s *fences) begin(id layout.VolumeID, done func()) (end func()) {
	f := &fence{done}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open == nil {
		s.open = map[layout.VolumeID]map[*fence]struct{}{}
	}
	if s.open[id] == nil {
		s.open[id] = map[*fence]struct{}{}
	}
	s.open[id][f] = struct{}{}
	return func() { s.end(id, f) }
}

func (s *fences) end(id layout.VolumeID, f *fence) {
	s.mu.Lock()
	_, open := s.open[id][f]
	delete(s.open[id], f)
	if len(s.open[id]) == 0 {
		delete(s.open, id)
	}
	s.mu.Unlock()
	if open {
		f.done()
	}
}

// of returns a function that completes the volume's current fences.
func (s *fences) of(id layout.VolumeID) (end func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := slices.Collect(maps.Keys(s.open[id]))
	return func() {
		for _, f := range all {
			s.end(id, f)
		}
	}
}
