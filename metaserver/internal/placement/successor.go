package placement

import (
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// place is where a chunkserver runs.
type place struct{ address, zone, server string }

func (s *Server) place() place { return place{s.Address, s.Zone, s.Server} }

// SetSuccessors sets the Successor of each chunkserver that has been down for longer than downAfter. Such a chunkserver
// has lost its data directory if another one is up in its place, because an administrator starts a new directory there
// only when the old one is gone. If the old directory does come back, in whichever place, its chunkserver is up again
// and continues normally.
func SetSuccessors(servers map[layout.ChunkserverID]*Server, downAfter time.Duration) {
	at := make(map[place]layout.ChunkserverID, len(servers))
	for id, s := range servers {
		if s.Up {
			at[s.place()] = id
		}
	}
	for _, s := range servers {
		if s.Down > downAfter {
			s.Successor = at[s.place()]
		}
	}
}
