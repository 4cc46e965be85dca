package metabackup

import (
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// keeperZones is the number of zones in which a chunkserver keeps metadata backups.
	keeperZones = 5
	// keeperSilent is the time without a heartbeat after which another chunkserver replaces a keeper.
	keeperSilent = 30 * time.Second
)

// Keepers chooses the chunkservers that keep metadata backups: the one with the lowest id in each of the first
// keeperZones zones by name. A metaserver failover therefore rarely changes them.
type Keepers struct {
	mu    sync.Mutex
	zones map[string]keeper
}

type keeper struct {
	id   layout.ChunkserverID
	last time.Time
}

// Chosen reports whether a chunkserver that has just sent a heartbeat should keep backups.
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
		if before == keeperZones { // each machine may be a zone, and every heartbeat comes here
			return false
		}
	}
	return true
}
