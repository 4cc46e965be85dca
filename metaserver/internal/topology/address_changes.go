package topology

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Every chunkserver stores the addresses of all others, because the members of its copysets may change while it hears no
// metaserver. It sends the checksum of the list that it has, and gets only the changes since then. The checksum depends
// on nothing but the list, so it stays valid after a failover or a restore.

// addressChangesMax bounds the changes that are remembered. A chunkserver that has missed more gets the whole list.
const addressChangesMax = 1024

// addressChanges has the checksum of all chunkservers' addresses, and their latest changes, oldest first.
type addressChanges struct {
	sum    uint64
	latest []addressChange
}

type addressChange struct {
	id        layout.ChunkserverID
	sumBefore uint64
}

// record records the change of an address. It is empty before a chunkserver registers, and after its removal.
func (c *addressChanges) record(id layout.ChunkserverID, before, after string) {
	if before == after {
		return
	}
	c.latest = append(c.latest[max(len(c.latest)-addressChangesMax+1, 0):], addressChange{id, c.sum})
	c.sum += addressSum(id, after) - addressSum(id, before)
}

// since returns the changes after the list with a checksum, and whether that list is known.
func (c *addressChanges) since(sum uint64) ([]addressChange, bool) {
	if sum == c.sum {
		return nil, true
	}
	for i, change := range slices.Backward(c.latest) {
		if change.sumBefore == sum {
			return c.latest[i:], true
		}
	}
	return nil, false
}

// addressSum returns the share of one address in the checksum.
func addressSum(id layout.ChunkserverID, address string) uint64 {
	if address == "" {
		return 0
	}
	hash := sha256.Sum256(append(binary.LittleEndian.AppendUint64(nil, uint64(id)), address...))
	return binary.LittleEndian.Uint64(hash[:])
}

// AddressesSince returns the addresses that are new or have changed since the list with the checksum known, and the
// current checksum. It returns all addresses if known is 0, or is not that of a recent list.
func (ss *Chunkservers) AddressesSince(known uint64) (changed map[layout.ChunkserverID]string, sum uint64) {
	ss.mu.RLock()
	defer ss.mu.RUnlock()
	changes, ok := ss.mu.addresses.since(known)
	if !ok {
		changed = make(map[layout.ChunkserverID]string, len(ss.mu.servers))
		for id, s := range ss.mu.servers {
			changed[id] = s.rec.Address
		}
		return changed, ss.mu.addresses.sum
	}

	changed = map[layout.ChunkserverID]string{}
	for _, c := range changes {
		if s := ss.get(c.id); s != nil {
			changed[c.id] = s.rec.Address
		}
	}
	return changed, ss.mu.addresses.sum
}
