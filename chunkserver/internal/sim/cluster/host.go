package cluster

import (
	"slices"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// volumeHost is the only host of a volume that has one chunk. It keeps no history of its commands.
type volumeHost struct {
	cl     *Cluster
	client *Client
	// set is the index of its copyset in Cluster.Sets, where a salvage may replace it.
	set   int
	chunk layout.ChunkID
}

func newVolumeHost(cl *Cluster, set int, v layout.VolumeID) volumeHost {
	return volumeHost{cl: cl, client: newClient(cl, int(v)), set: set, chunk: layout.ChunkID{Volume: v}}
}

// newData returns blocks with a new value.
func (h volumeHost) newData(blocks int) []byte {
	data := make([]byte, blocks*layout.BlockSize)
	h.cl.values++
	fill(data, h.cl.values)
	return data
}

func (h volumeHost) writeBlocks(first uint32, data []byte) copyset.Code {
	return h.mutate(copyset.Command{
		Op: copyset.OpWrite, Offset: first * layout.BlockSize, Length: uint32(len(data)), Payload: slices.Clone(data), CRCs: layout.AppendCRCs(nil, data, 0),
	})
}

// mutate sends a command as the volume's host.
func (h volumeHost) mutate(cmd copyset.Command) copyset.Code {
	c := h.client
	c.seq++
	cmd.Chunk = h.chunk
	cmd.Access, cmd.Initiator, cmd.Fence = c.access, layout.InitiatorID(c.id), c.fence()
	cmd.Seq, cmd.LowWater = c.seq, c.seq
	return h.send(cmd)
}

func (h volumeHost) cutStep(op copyset.Op, n uint64) copyset.Code {
	return h.send(copyset.Command{Op: op, Seq: layout.Seq(n), Payload: cut.Volumes([]layout.VolumeID{h.chunk.Volume})})
}

// rebase gives volume v the content of a snapshot of the host's volume. n is the number of the rebase.
func (h volumeHost) rebase(v layout.VolumeID, n, snapshot uint64) copyset.Code {
	base := cut.Base(layout.Base{Volume: h.chunk.Volume, Version: snapshot})
	return h.send(copyset.Command{Op: copyset.OpRebase, Chunk: layout.ChunkID{Volume: v}, Seq: layout.Seq(n), Payload: base})
}

func (h volumeHost) deleteVolume(v layout.VolumeID) copyset.Code {
	return h.send(copyset.Command{Op: copyset.OpDeleteVolume, Chunk: layout.ChunkID{Volume: v}, Access: layout.DeletedAccess})
}

// send retries a command until it is applied. Any outcome is possible, because a salvage may have lost earlier commands.
func (h volumeHost) send(cmd copyset.Command) copyset.Code {
	for c := h.client; ; h.cl.Sleep(h.cl.Within(moveStep)) {
		s := h.cl.Sets[h.set]
		r, answered := c.proposeIn(s, c.where(s), &cmd, callMin)
		if answered && r.Status == multiraft.Done {
			return r.Outcome.Code
		}
		c.leader[s] = 0
		if answered {
			c.leader[s] = r.Leader
		}
	}
}
