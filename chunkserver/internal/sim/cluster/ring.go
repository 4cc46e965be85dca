package cluster

import (
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// ringClients write the ring by turns. Their numbers begin at ringFirst.
	ringClients = 3
	ringFirst   = probers + 500
	// ringReads is how often the next client looks for a write that is not answered.
	ringReads = 4
	// ringThink is the longest pause between two writes.
	ringThink = 40 * time.Millisecond
)

// Volumes are those of each cut: the volume of the clients, and two of the ring.
var Volumes = []layout.VolumeID{Volume, 2, 3}

// Ring is a chain of dependent writes: write k goes to slot k mod N once write k-1 was acknowledged or read by another
// client. The slots are sectors, spread over all copysets and two volumes. A point-in-time snapshot that has write k
// must therefore have all earlier writes.
type Ring struct {
	Slots []Slot
	// Writes are in their order. Ret is 0 before the answer.
	Writes []*Operation
	// Done: the faults have ended, and all writes are answered.
	Done bool
}

// Slot is a sector of a chunk. Its Copyset stands for the real one, with the chunk of the slot.
type Slot struct {
	*Copyset
	Sector int
}

// runRing writes the ring until the faults end.
func runRing(cl *Cluster) {
	r := cl.Ring
	for _, v := range Volumes[1:] {
		for _, s := range cl.Sets {
			slot := *s // it shares the maps of peers
			slot.Chunk.Volume = v
			slot.History = nil
			r.Slots = append(r.Slots, Slot{&slot, 0}, Slot{&slot, 1}) // two writes of one block, which a repair may bring together
		}
	}
	var clients [ringClients]*Client
	var busy [ringClients]bool
	for i := range clients {
		clients[i] = newClient(cl, ringFirst+i)
	}
	for k := 0; !cl.Quiet; k++ {
		i, next := k%ringClients, (k+1)%ringClients
		slot := r.Slots[k%len(r.Slots)]
		o := &Operation{Kind: copyset.OpWrite, First: slot.Sector, N: 1}
		r.Writes = append(r.Writes, o)
		busy[i] = true
		cl.Spawn(nil, "ring", func() {
			clients[i].One(slot.Copyset, o)
			busy[i] = false
		})
		cl.Park(func() bool { return !busy[next] }, 0)
		seen := false
		for reads := cl.Dice.IntN(2) * ringReads; reads > 0 && busy[i] && !seen; reads-- {
			read := &Operation{First: slot.Sector, N: 1}
			clients[next].One(slot.Copyset, read)
			seen = read.Seen[0] == o.Value && o.Value != 0
		}
		cl.Park(func() bool { return seen || !busy[i] }, 0)
		cl.Sleep(cl.Within(ringThink))
	}
	cl.Park(func() bool { return busy == [ringClients]bool{} }, 0)
	r.Done = true
}
