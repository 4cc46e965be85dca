package metabackup

import (
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// keeperZones is the number of zones in which a chunkserver keeps copies of the records.
	keeperZones = 5
	// keeperSilent is the silence after which a keeper is replaced by another chunkserver.
	keeperSilent = 30 * time.Second
)

// Keepers are the chunkservers that keep copies of the records: the one with the lowest id in each of the first zones
// by name. So a change of the active metaserver rarely changes them.
type Keepers struct {
	mu    sync.Mutex
	zones map[string]keeper
}

type keeper struct {
	id   layout.ChunkserverID
	last time.Time
}

// Chosen tells whether a chunkserver, from which a heartbeat has just come, keeps copies.
func (k *Keepers) Chosen(id layout.ChunkserverID, zone string, now time.Time) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.zones == nil {
		k.zones = map[string]keeper{}
	}
	if have, ok := k.zones[zone]; ok && have.id < id && now.Sub(have.last) < keeperSilent {
		return false
	}
	k.zones[zone] = keeper{id, now}
	before := 0
	for z, have := range k.zones {
		if z < zone && now.Sub(have.last) < keeperSilent {
			before++
		}
	}
	return before < keeperZones
}
