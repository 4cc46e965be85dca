package cluster

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Copyset is a copyset as its clients see it: one state machine, reached through the leader.
type Copyset struct {
	cl    *Cluster
	ID    layout.CopysetID
	state *copyset.State
	// values are the numbers at the start of the blocks.
	values   map[place]uint32
	versions versions
	// Full is set while the disks have no space for writes.
	Full   bool
	Leader layout.ChunkserverID // 0: none
	// Cut is set while there is no quorum. tail has the proposals made since.
	Cut  bool
	tail []*proposal
	buf  []byte
	// wasEmpty is for the bug EmptyRemembered.
	wasEmpty bool
}

// place is a block.
type place struct {
	chunk layout.ChunkID
	block uint32
}

// proposal is an entry of the log that is not committed.
type proposal struct {
	command copyset.Command
	answer  func(chunkwire.Result) // nil: it has its answer
}

// answers take the time of a commit, or of a read.
const commitMin, commitMax = 60 * time.Microsecond, 2 * time.Millisecond

// serveLocked serves a request that has come to a chunkserver.
func (g *Copyset) serveLocked(at layout.ChunkserverID, r *chunkwire.Request, answer func([]byte, chunkwire.Result)) {
	switch {
	case g.Leader != at:
		hint := g.Leader
		if g.cl.Draw(uint64(g.ID))%4 == 0 {
			hint = 0
		}
		answer(nil, chunkwire.Result{Status: chunkwire.NotLeader, Leader: hint})
	case r.Op == chunkwire.Read:
		g.readLocked(r, answer)
	case r.Op == chunkwire.FindChunks:
		g.findLocked(r, answer)
	default:
		p := &proposal{copyset.Command{
			Op: copyset.Op(r.Op), Chunk: r.Chunk, Offset: r.Offset, Length: r.Length, Initiator: r.Initiator, Fence: r.Fence,
			Access: r.AccessGeneration, Seq: r.Seq, LowWater: r.LowWater, Payload: r.Data,
		}, func(resp chunkwire.Result) { answer(nil, resp) }}
		p.command.Exact = g.cl.opts.Bug.exact(&p.command)
		if r.Op == chunkwire.Raise && !p.command.Exact {
			p.command.Seq = 0
		}
		g.proposeLocked(p)
	}
}

// proposeLocked appends a proposal to the log, unless the leader rejects it.
func (g *Copyset) proposeLocked(p *proposal) {
	c := &p.command
	switch {
	case c.Op.Mutates() && g.heldLocked(c.Chunk.Volume), g.Full && c.Need() > 0 && g.state.View().Sealed(c.Chunk.Volume):
		p.answer(chunkwire.Result{Status: chunkwire.Busy})
	case g.Full && c.Need() > 0:
		p.answer(chunkwire.Result{Status: chunkwire.NoSpace})
	case g.Cut:
		g.tail = append(g.tail, p)
	default:
		g.applyLocked(p)
	}
}

// heldLocked reports whether a pause holds a copy. Like a leader, it abandons a hold that is overdue.
func (g *Copyset) heldLocked(id layout.VolumeID) bool {
	for held, n := range g.state.View().Holds() {
		if held != id {
			continue
		}
		if g.cl.Now()-g.versions.taken > cut.HoldMax {
			g.proposeLocked(&proposal{command: copyset.Command{Op: copyset.OpAbandon, Seq: layout.Seq(n)}})
		}
		return true
	}
	return false
}

// applyLocked has a proposal take effect, and answers it.
func (g *Copyset) applyLocked(p *proposal) {
	out, err := g.runLocked(&p.command)
	if err != nil {
		g.cl.FindLocked(err)
		return
	}
	if p.answer != nil {
		p.answer(response(&out))
	}
}

// runLocked applies a command.
func (g *Copyset) runLocked(c *copyset.Command) (copyset.Outcome, error) {
	g.buf = c.AppendTo(g.buf[:0])
	index, term := g.state.Applied()
	res, err := g.state.Apply(index+1, max(term, 1), g.buf, g)
	if c.Op == copyset.OpRaise && c.Exact && err == nil {
		g.cl.arrivedLocked(receipt{c.Initiator, g.ID, c.Fence.Epoch, c.Seq})
	}
	if err == nil && res.Outcome.Code == copyset.Invalid {
		err = fmt.Errorf("copyset %d: a command is not valid: %+v", g.ID, c)
	}
	switch n := len(c.Payload); {
	case g.cl.opts.Log == nil:
	case c.Op.IsCutOp() || c.Op.IsMoveOp():
		g.cl.Logf("copyset %d: op %d of switch %d: %v", g.ID, c.Op, c.Seq, res.Outcome.Code)
	case n > 0:
		g.cl.Logf("copyset %d: initiator %d writes %d in epoch %d.%d to copy %d: %v", g.ID, c.Initiator, number(c.Payload[n-min(n, int(c.Length)):]),
			c.Fence.Epoch, c.Fence.Generation, c.Chunk.Volume, res.Outcome.Code)
	}
	g.cl.note(uint64(g.ID), uint64(c.Initiator), uint64(c.Op), uint64(c.Seq), uint64(res.Outcome.Code))
	return res.Outcome, err
}

func response(o *copyset.Outcome) chunkwire.Result {
	st := map[copyset.Code]chunkwire.Status{
		copyset.OK: chunkwire.OK, copyset.StaleFence: chunkwire.StaleFence, copyset.StaleAccess: chunkwire.StaleAccess,
		copyset.Miscompare: chunkwire.Miscompare, copyset.Forgotten: chunkwire.Forgotten, copyset.Held: chunkwire.Busy,
		copyset.StaleCut: chunkwire.StaleCut, copyset.Sealed: chunkwire.Sealed,
	}[o.Code]
	return chunkwire.Result{Status: st, Fence: o.Fence, AccessGeneration: o.Access, Offset: o.Offset}
}

// readLocked serves a read. Like a chunkserver, it first raises the fence and the access generation to newer ones in
// the request.
func (g *Copyset) readLocked(r *chunkwire.Request, answer func([]byte, chunkwire.Result)) {
	if g.Cut {
		answer(nil, chunkwire.Result{Status: chunkwire.NotReady})
		return
	}
	verdict, out := g.state.View().Check(r.Chunk.Volume, r.Initiator, r.Fence, r.AccessGeneration)
	if verdict == copyset.Behind {
		raise := copyset.Command{
			Op: copyset.OpRaise, Chunk: layout.ChunkID{Volume: r.Chunk.Volume}, Initiator: r.Initiator, Fence: r.Fence, Access: r.AccessGeneration,
		}
		var err error
		if out, err = g.runLocked(&raise); err != nil {
			g.cl.FindLocked(err)
			return
		}
	}
	if verdict != copyset.Pass && out.Code != copyset.OK {
		answer(nil, response(&out))
		return
	}
	data := make([]byte, r.Length)
	for at := uint32(0); at < r.Length; at += layout.BlockSize {
		binary.LittleEndian.PutUint32(data[at:], g.values[place{r.Chunk, (r.Offset + at) / layout.BlockSize}])
	}
	answer(data, chunkwire.Result{Status: chunkwire.OK})
}

// findLocked serves a search for chunks. A leader that cannot commit may still have its lease, so like a chunkserver it
// waits for an entry only if proposals are pending, or if the request's fence is new.
func (g *Copyset) findLocked(r *chunkwire.Request, answer func([]byte, chunkwire.Result)) {
	respond := func(result chunkwire.Result) {
		chunk := r.Chunk // a copyset has only one of each copy
		for block := range uint32(Blocks) {
			if result.Status == chunkwire.OK && g.values[place{chunk, block}] != 0 {
				result.Runs = []layout.Run{{Offset: chunk.Index, Length: 1, Allocated: true}}
			}
		}
		if g.cl.opts.Bug == EmptyRemembered && (g.wasEmpty || result.Status == chunkwire.OK && result.Runs == nil) {
			g.wasEmpty = true
			result.Runs = nil
		}
		answer(nil, result)
	}
	verdict, out := g.state.View().Check(r.Chunk.Volume, r.Initiator, r.Fence, r.AccessGeneration)
	switch {
	case verdict == copyset.Pass && len(g.tail) == 0:
		respond(chunkwire.Result{Status: chunkwire.OK})
	case verdict == copyset.Pass, verdict == copyset.Behind:
		p := &proposal{copyset.Command{
			Op: copyset.OpRaise, Chunk: layout.ChunkID{Volume: r.Chunk.Volume}, Initiator: r.Initiator, Fence: r.Fence, Access: r.AccessGeneration,
		}, respond}
		g.proposeLocked(p)
	default:
		respond(response(&out))
	}
}

// LoseLocked removes the quorum. The leader steps down after a while, and reports the outcome of pending proposals as
// unknown. In runs with discards it usually stays instead, like a leader whose disks are slow.
func (g *Copyset) LoseLocked() {
	if g.Cut {
		return
	}
	g.Cut = true
	if g.cl.opts.Discards && g.cl.Draw(uint64(g.ID))%4 > 0 {
		return
	}
	was := g.Leader
	g.cl.After(g.cl.Between(StepDownMin, StepDownMax, uint64(g.ID)), func() {
		g.cl.Mu.Lock()
		defer g.cl.Mu.Unlock()
		if !g.Cut || g.Leader != was {
			return
		}
		g.Leader = 0
		for _, p := range g.tail {
			if p.answer != nil {
				p.answer(chunkwire.Result{Status: chunkwire.NotReady})
				p.answer = nil
			}
		}
	})
}

// A leader without a quorum steps down after between StepDownMin and StepDownMax.
const (
	StepDownMin = time.Second
	StepDownMax = 2 * time.Second
)

// RegainLocked restores the quorum. If the old leader has stepped down, the given one takes over and only a prefix of
// the log's tail commits. Otherwise all of it commits.
func (g *Copyset) RegainLocked(leader layout.ChunkserverID) {
	if !g.Cut {
		return
	}
	g.Cut = false
	tail := g.tail
	g.tail = nil
	if g.Leader == 0 {
		tail = tail[:g.cl.Draw(uint64(g.ID))%uint64(len(tail)+1)]
		g.Leader = leader
		g.restartLocked()
	}
	for _, p := range tail {
		g.applyLocked(p)
	}
}

// restartLocked passes the state through its encoding, as a restart or a raft snapshot does.
func (g *Copyset) restartLocked() {
	state, err := copyset.Unmarshal(g.state.Marshal())
	if err != nil {
		g.cl.FindLocked(err)
		return
	}
	g.state = state
}

// Write implements copyset.Data.
func (g *Copyset) Write(ch layout.ChunkID, off uint32, data []byte, _ []uint32) error {
	for at := 0; at < len(data); at += layout.BlockSize {
		p := place{ch, (off + uint32(at)) / layout.BlockSize}
		g.values[p] = number(data[at:])
		g.cl.writtenLocked(p, data[at:])
	}
	return nil
}

// Compare implements copyset.Data.
func (g *Copyset) Compare(ch layout.ChunkID, off uint32, expect, update []byte) (copyset.Comparison, error) {
	have := make([]byte, len(expect))
	binary.LittleEndian.PutUint32(have, g.values[place{ch, off / layout.BlockSize}])
	return copyset.Compare(have, expect, update), nil
}

// Discard implements copyset.Data. It changes whole blocks only.
func (g *Copyset) Discard(ch layout.ChunkID, off, length uint32) error {
	for block := (off + layout.BlockSize - 1) / layout.BlockSize; block < (off+length)/layout.BlockSize; block++ {
		delete(g.values, place{ch, block})
	}
	return nil
}

// WriteZeroes implements copyset.Data.
func (g *Copyset) WriteZeroes(ch layout.ChunkID, off, length uint32) error {
	return g.Write(ch, off, make([]byte, length), nil)
}

// DeleteVolume implements copyset.Data.
func (g *Copyset) DeleteVolume(id layout.VolumeID) error {
	maps.DeleteFunc(g.values, func(p place, _ uint32) bool { return p.chunk.Volume == id })
	return nil
}

// Versions implements copyset.Data.
func (g *Copyset) Versions() copyset.Versions { return &g.versions }

// versions are the versions that pauses have taken.
type versions struct {
	copyset.Versions // nil, because no volume has a base

	g      *Copyset
	values map[layout.Base]map[place]uint32
	// taken is the time of the last Take.
	taken time.Duration
}

// Take implements copyset.Versions.
func (v *versions) Take(id layout.VolumeID, n uint64) error {
	v.values[layout.Base{Volume: id, Version: n}] = maps.Clone(v.g.values)
	v.taken = v.g.cl.Now()
	return nil
}

// Drop implements copyset.Versions.
func (v *versions) Drop(id layout.VolumeID, n uint64) {
	delete(v.values, layout.Base{Volume: id, Version: n})
}

// clone returns a request that shares no data with r.
func clone(r *chunkwire.Request) *chunkwire.Request {
	c := *r
	c.Data = bytes.Clone(r.Data)
	c.CRCs = nil
	return &c
}
