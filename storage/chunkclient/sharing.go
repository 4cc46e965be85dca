package chunkclient

import (
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// sharingLasts is how long the queues stay short after the last sign that several volumes are in use.
const sharingLasts = 10 * time.Second

// sharing tracks whether several volumes are in use, by this client or, as a chunkserver reports, by others. It covers
// all chunkservers, because a write also loads the followers of its copyset, and the client's own network.
type sharing struct {
	volume atomic.Uint64 // of the last request
	until  atomic.Int64
}

// request records a request for a volume's data.
func (s *sharing) request(id layout.VolumeID, now time.Duration) {
	if s.volume.Load() != uint64(id) && s.volume.Swap(uint64(id)) != 0 {
		s.note(now)
	}
}

// note records that several volumes are in use.
func (s *sharing) note(now time.Duration) { s.until.Store(int64(now + sharingLasts)) }

func (s *sharing) active(now time.Duration) bool { return int64(now) < s.until.Load() }
