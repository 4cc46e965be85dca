package nemesis

import (
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/cluster"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// roomMax is the most free space of a full disk, in bytes. It is more than the reserve, so some disks are only
	// nearly full.
	roomMax = 512 << 10
	// fullMax is the longest time that a disk is full.
	fullMax = 2 * cutMax
)

// fill fills the disk of a chunkserver, or all disks, for a while.
func (x *Disks) fill(n *cluster.Node) {
	if !x.Plan.Tight {
		return
	}
	some := []*cluster.Node{n}
	if x.Dice.IntN(3) == 0 {
		some = x.Nodes
	}
	for _, n := range some {
		left := x.Dice.Int64N(roomMax)
		if x.Dice.IntN(3) == 0 {
			left = 0
		}
		x.squeeze(n, left)
	}
	x.After(x.Within(fullMax), func() {
		for _, n := range some {
			x.room(n)
		}
	})
}

// squeeze leaves so many bytes free on the chunkserver's disk, free space within the data file included.
func (x *Disks) squeeze(n *cluster.Node, left int64) {
	x.Stats.Full++
	d := x.disk(n)
	d.full = true
	x.Say("chunkserver %d: its disk has %d bytes left", n.ID, left)
	space, err := n.Mem.Space("/")
	if err != nil {
		x.Find("chunkserver %d: %v", n.ID, err)
		return
	}
	n.Mem.SetCapacity(space.Total - space.Free + left)
	p := n.Process
	if p == nil || p.Host == nil {
		return
	}
	x.Spawn(p, "ballast", func() {
		for piece := int64(ballastPiece); piece >= layout.BlockSize && d.full; {
			if p.Store.Usage().Free < left+piece {
				piece /= 2
				continue
			}
			runs, err := p.Store.StoreBlocks(make([]byte, piece))
			d.ballast = append(d.ballast, runs...)
			if err != nil {
				piece /= 2
			}
		}
	})
}

// ballastPiece is the largest piece of ballast, in bytes; a power of two.
const ballastPiece = 128 << 10

// room frees the space that squeeze took.
func (x *Disks) room(n *cluster.Node) {
	n.Mem.SetCapacity(n.Size())
	d := x.disk(n)
	d.full = false
	if p := n.Process; p != nil && len(d.ballast) > 0 {
		p.Store.ReleaseBlocks(d.ballast)
		d.ballast = nil
	}
}

// outageMin and outageMax bound the time for which Outages stops a chunkserver. Its space reports expire meanwhile.
const (
	outageMin = 3 * time.Second
	outageMax = 8 * time.Second
)

// Outages repeatedly suspends the chunkserver with the smallest disk, so that the others write more than it can hold.
// Sometimes it then restarts.
func (x *Nemesis) Outages() {
	n := x.Nodes[len(x.Plan.Sizes)-1]
	for x.Sleep(x.Within(outageMin)); !x.Quiet; x.Sleep(outageMin + x.Within(outageMax)) {
		p := n.Process
		if p == nil {
			continue
		}
		x.Say("chunkserver %d is suspended", n.ID)
		x.Stats.Pauses++
		p.Paused = true
		x.Sleep(outageMin + x.Within(outageMax-outageMin))
		p.Paused = false
		if !x.Quiet && x.Dice.IntN(2) == 0 {
			p.Crash()
		}
	}
}
