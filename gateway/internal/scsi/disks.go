package scsi

import (
	"maps"
	"sync"
	"sync/atomic"
)

// Disks records the logical unit that an initiator port had first at each LUN, by its NAA designator. A host keeps a disk
// after its LUN is gone, and no SCSI command shows that it has dropped it: a rescan leaves the disk in place.
//
// Invariant: the nexuses that share a Disks never reach two logical units at one LUN. They treat the LUN as absent instead.
//
// The zero value is empty. It is safe for concurrent use.
type Disks struct {
	used atomic.Bool
	mu   struct {
		sync.Mutex
		naas map[uint16][16]byte
	}
}

// Add records a logical unit at a LUN. It returns false and records nothing if the LUN has had another one.
func (d *Disks) Add(lun uint16, naa [16]byte) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if first, ok := d.mu.naas[lun]; ok {
		return first == naa
	}

	if d.mu.naas == nil {
		d.mu.naas = map[uint16][16]byte{}
	}
	d.mu.naas[lun] = naa
	return true
}

// Use records that the initiator port may have read or changed one of the disks.
func (d *Disks) Use() {
	if !d.used.Load() { // a store for each command would move the cache line between CPUs
		d.used.Store(true)
	}
}

// Used reports whether Use was called. A port that has only listed or identified the disks has nothing of them in a cache.
func (d *Disks) Used() bool { return d.used.Load() }

// All returns a copy of the designators, by LUN.
func (d *Disks) All() map[uint16][16]byte {
	d.mu.Lock()
	defer d.mu.Unlock()
	return maps.Clone(d.mu.naas)
}
