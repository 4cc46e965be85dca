package cluster

import (
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/raftnode"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// floodVolume is the volume of a Flood, which overwrites floodBlocks blocks in turn, floodWrite at a time.
	floodVolume             = layout.VolumeID(710)
	floodBlocks, floodWrite = 512, 8
	// narrowRate is the rate at which Network.Narrow receives entries, in bytes per second. A Flood can write floodFactor times as fast.
	narrowRate, floodFactor = 256 << 10, 3
	// FloodLasts is how long a run with a Flood lasts at least.
	FloodLasts = 20 * time.Second
	// floodLagMax is the longest time that the narrow chunkserver may need for its backlog, in a run without faults.
	floodLagMax = 4 * time.Second
)

// The log of a run with a Flood lasts longer than floodLagMax, because raft snapshots do not pass the narrow port.
const (
	FloodSegments    = 64
	FloodTailEntries = 1024
	FloodTailBytes   = 2 << 20
)

// WithFlood makes the plan that of a Flood.
func (p *Plan) WithFlood() {
	p.Cure()
	p.Moves = false
	p.RetainBytes = 16 << 20
	p.Operations = min(p.Operations, 12)
}

// Flood is a host that writes to the first copyset faster than one of its followers receives.
type Flood struct {
	volumeHost
	// steady means that the run has no faults, so that the follower's backlog must stay small.
	steady bool
}

// RunFlood writes until the faults end.
func (cl *Cluster) RunFlood(steady bool) {
	f := Flood{volumeHost: newVolumeHost(cl, 0, floodVolume), steady: steady}
	cl.Net.Ordered = cl.Net.Ordered || steady // to raft, a message that overtakes another is a fault

	const every = floodWrite * layout.BlockSize * time.Second / (floodFactor * narrowRate)
	for first := uint32(0); !cl.Quiet; first = (first + floodWrite) % floodBlocks {
		f.follow()
		began := cl.Now
		f.writeBlocks(first, f.newData(floodWrite))
		cl.Sleep(max(0, began+every-cl.Now))
	}
}

// follow keeps the narrow port on a follower, and checks its backlog.
func (f *Flood) follow() {
	cl := f.cl
	lead, follower, _, _ := cl.Trio(cl.Sets[0])
	if lead == nil || follower == nil {
		return
	}
	if cl.Net.Narrow == 0 || cl.Net.Narrow == lead.ID {
		cl.Net.Narrow = follower.ID
	}

	narrow := cl.Nodes[cl.Net.Narrow-1].Process
	if !f.steady || narrow == nil || narrow.Host == nil {
		return
	}
	id := cl.Sets[0].ID
	bytes := lead.Process.Host.Group(id).LogBytesAfter(narrow.Host.Group(id).Applied())
	if time.Duration(bytes)*time.Second/narrowRate > floodLagMax {
		cl.Find("chunkserver %d is %d bytes behind, and the host writes on", cl.Net.Narrow, bytes)
	}
}

// queueing returns how long a packet waits for the narrow port.
func (n *Network) queueing(msgs []multiraft.Message) time.Duration {
	var bytes int64
	for _, m := range msgs {
		bytes += raftnode.Payload(m.Raft.GetEntries())
	}
	n.narrowFree = max(n.narrowFree, n.cl.Now) + time.Duration(bytes)*time.Second/narrowRate
	return n.narrowFree - n.cl.Now
}
