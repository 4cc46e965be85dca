package snapshots

import (
	"maps"
	"sync"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// grantInitiators is the number of initiator ids that the grants of a volume use in turn.
	grantInitiators = 128
	// grantBits is the number of bits in an epoch that count the grants of one volume in one term.
	grantBits = 28
	// grantsPruneEvery is the number of new volumes after which deleted ones are forgotten.
	grantsPruneEvery = 1024
)

// Grant lets one writer write to a volume that hosts cannot use yet. No other grant has the same initiator and epoch. A
// later grant with the same initiator has a higher epoch, and so revokes this one.
type Grant struct {
	Initiator layout.InitiatorID
	Epoch     layout.Epoch
	Access    layout.AccessGeneration
}

// Message returns the grant as a worker receives it.
func (g Grant) Message() *metav1.WriteGrant {
	return &metav1.WriteGrant{Initiator: uint64(g.Initiator), Epoch: uint64(g.Epoch), AccessGeneration: uint64(g.Access)}
}

// grants allocates Grants. Its lock is taken after the Writer's.
type grants struct {
	sync.Mutex
	volumes map[layout.VolumeID]grantCount
}

// grantCount counts the grants of a volume in this term, and those with the current access generation. A new generation
// revokes all writers, so it starts again at the first initiator id, and most volumes need only a few ids.
type grantCount struct {
	all, current uint64
	access       layout.AccessGeneration
}

// Grant returns a new grant for a volume that is being imported, and the volume.
func (c *Imports) Grant(id layout.VolumeID) (Grant, *CloneVolume, error) {
	c.o.Writer.RLock()
	defer c.o.Writer.RUnlock()
	v, err := c.importing(id)
	if err != nil {
		return Grant{}, nil, err
	}
	return c.NextGrant(id, v.Access), v, nil
}

// NextGrant returns a new grant. The caller holds the turn or the lock, and has checked that the volume may be written.
func (c *Imports) NextGrant(id layout.VolumeID, access layout.AccessGeneration) Grant {
	g := &c.grants
	g.Lock()
	defer g.Unlock()
	n, known := g.volumes[id]
	if !known && len(g.volumes)%grantsPruneEvery == 0 {
		maps.DeleteFunc(g.volumes, func(id layout.VolumeID, _ grantCount) bool { return c.o.Volumes.Get(id) == nil })
	}
	if n.access != access {
		n.access = access
		n.current = 0
	}
	out := Grant{Initiator: flagInitiator - 1 - layout.InitiatorID(n.current%grantInitiators), Epoch: c.o.Epoch<<grantBits + layout.Epoch(n.all+1), Access: access}
	n.all++
	n.current++
	g.volumes[id] = n
	return out
}
