package chunkrpc

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// begin starts a request. Its response goes to session.answer exactly once. r and its data are borrowed until begin
// returns.
func (se *session) begin(r *chunkwire.Request) {
	g := se.s.groups.find(r.Copyset)
	w := weight(r)
	if g == nil {
		se.answer(w, refuse(r.ID, chunkwire.NoSuchCopyset))
		return
	}
	se.s.stats.count(r)
	se.s.sharing.note(r)
	switch r.Op {
	case chunkwire.Read, chunkwire.Allocation, chunkwire.FindChunks:
		se.read(g, r, w)
		return
	case chunkwire.ConfirmLeader:
		state := g.ConfirmLeader()
		se.answer(w, reply(r.ID, &state))
		return
	}
	c := &se.command
	if err := command(c, r); err != nil {
		se.invalid(r, w, err)
		return
	}
	m := mutations.Get().(*mutation)
	*m = mutation{se: se, id: r.ID, weight: w}
	if len(se.batch.List) == 1 { // the proposal overwrites the bytes before its payload
		c.Buffer = se.buffer
	}
	if !partial(c) {
		proposed := g.ProposeCached(c, m)
		if proposed {
			return
		}
	}
	if !se.s.readers.add(&probe{m: m, g: g, c: clone(c)}, c.Chunk.Volume, probed(c)) {
		m.Done(multiraft.Reply{Status: multiraft.Busy})
	}
}

// partial reports whether the command modifies part of a block or depends on a block's content.
func partial(c *copyset.Command) bool {
	switch c.Op {
	case copyset.OpWrite, copyset.OpWriteZeroes, copyset.OpCompareAndWrite:
		return c.Op == copyset.OpCompareAndWrite || c.Offset%layout.BlockSize != 0 || c.Length%layout.BlockSize != 0
	}
	return c.Op == copyset.OpFill
}

// probesAll reports whether a command depends on all of its blocks, and not only on those at its ends.
func probesAll(c *copyset.Command) bool {
	return c.Op == copyset.OpCompareAndWrite || c.Op == copyset.OpFill
}

// probed returns the most bytes that a command's probe reads.
func probed(c *copyset.Command) uint32 {
	if probesAll(c) {
		return c.Length
	}
	return 2 * layout.BlockSize
}

// probe is a mutation that depends on a block's content. The block is read, and repaired if necessary, before the
// mutation is proposed. An unrepairable block thus fails only this command; at apply time it would block the whole
// copyset. A write to a nearly full disk whose extent map is not in memory also goes this way.
type probe struct {
	m *mutation
	g group
	c *copyset.Command
}

func (p *probe) run(ctx context.Context) {
	repairedTo := uint32(0)
	for try := 0; p.g.Leading(); try++ {
		err := p.g.Probe(p.c.Chunk, p.c.Offset, p.c.Length, probesAll(p.c))
		var damaged *blockstore.ChecksumError
		if !errors.As(err, &damaged) {
			break // healthy, or an error that Propose and apply will also hit
		}
		rctx, cancel := context.WithTimeout(ctx, repairTimeout)
		rerr := p.m.se.s.groups.repair(rctx, p.g, damaged)
		cancel()
		if errors.Is(rerr, multiraft.ErrDiskFailed) { // the client tries the next leader
			p.m.Done(multiraft.Reply{Status: multiraft.Failed, Err: rerr})
			return
		}
		if rerr == nil && damaged.Block >= repairedTo { // as for a read, an attempt that has reached a later block does not count
			repairedTo = damaged.Block + 1
			try--
		}
		if try >= triesMax {
			status := multiraft.Damaged
			if rerr == nil { // another replica has the block, and this disk cannot read its copy: the client tries again
				status = multiraft.Failed
			}
			p.m.Done(multiraft.Reply{Status: status, Err: err})
			return
		}
	}
	buffer := p.c.Buffer
	p.g.Propose(p.c, p.m)
	buffer.Release()
}

// errDamaged means that data was corrupted in transit: it does not match its checksums.
var errDamaged = errors.New("the data does not match its CRC32C")

// invalid rejects a request. A request corrupted in transit gets Busy, so that the client resends it.
func (se *session) invalid(r *chunkwire.Request, weight int, err error) {
	p := refuse(r.ID, chunkwire.Invalid)
	if errors.Is(err, errDamaged) {
		p.Status = chunkwire.Busy
		se.s.stats.Damaged.Add(1)
	}
	setMessage(p, err)
	se.answer(weight, p)
}

// op returns the command op for a request op, if it has one.
func op(o chunkwire.Op) (copyset.Op, bool) {
	switch o {
	case chunkwire.Write:
		return copyset.OpWrite, true
	case chunkwire.Discard:
		return copyset.OpDiscard, true
	case chunkwire.WriteZeroes:
		return copyset.OpWriteZeroes, true
	case chunkwire.CompareAndWrite:
		return copyset.OpCompareAndWrite, true
	case chunkwire.Raise:
		return copyset.OpRaise, true
	case chunkwire.RaiseAccess:
		return copyset.OpRaiseAccess, true
	case chunkwire.DeleteVolume:
		return copyset.OpDeleteVolume, true
	case chunkwire.Hold:
		return copyset.OpHold, true
	case chunkwire.Keep:
		return copyset.OpKeep, true
	case chunkwire.Drop:
		return copyset.OpDrop, true
	case chunkwire.Rebase:
		return copyset.OpRebase, true
	case chunkwire.Detach:
		return copyset.OpDetach, true
	case chunkwire.Fill:
		return copyset.OpFill, true
	case chunkwire.Lose:
		return copyset.OpLose, true
	case chunkwire.Open:
		return copyset.OpOpen, true
	case chunkwire.Pause:
		return copyset.OpPause, true
	case chunkwire.Seal:
		return copyset.OpSeal, true
	case chunkwire.Describe:
		return copyset.OpDescribe, true
	case chunkwire.Supply:
		return copyset.OpSupply, true
	}
	return 0, false
}

// command validates the request and converts it into c, which aliases the request's payload and checksums.
func command(c *copyset.Command, r *chunkwire.Request) error {
	o, ok := op(r.Op)
	if !ok {
		return fmt.Errorf("op %d", r.Op)
	}
	*c = copyset.Command{
		Op: o, Chunk: r.Chunk, Offset: r.Offset, Length: r.Length, Initiator: r.Initiator, Fence: r.Fence, Access: r.AccessGeneration,
		Seq: r.Seq, LowWater: r.LowWater, Payload: r.Data,
	}
	switch o {
	case copyset.OpWrite:
		c.CRCs = r.CRCs
		if err := verify(c, r.Data, c.CRCs); err != nil {
			return err
		}
	case copyset.OpSupply:
		c.CRCs = r.CRCs
		if len(r.Data) == 0 {
			break
		}
		if err := verify(c, r.Data, c.CRCs); err != nil {
			return err
		}
	case copyset.OpCompareAndWrite:
		if err := verifyHalves(c, r.CRCs); err != nil {
			return err
		}
	case copyset.OpRaise: // Seq is that of a compare and write which is acknowledged
		c.Offset = 0
		c.Length = 0
		c.LowWater = 0
	case copyset.OpRaiseAccess, copyset.OpDeleteVolume:
		c.Offset = 0
		c.Length = 0
		c.Seq = 0
		c.LowWater = 0
	}
	if c.Length > copyset.WriteMax && o == copyset.OpWrite {
		return fmt.Errorf("write of %d bytes", c.Length)
	}
	return c.Validate()
}

// clone returns a copy of the command that outlives its batch. If it has a buffer, it has a reference to that.
func clone(borrowed *copyset.Command) *copyset.Command {
	c := *borrowed
	if c.Buffer != nil {
		c.Buffer.Retain()
	} else {
		c.Payload = bytes.Clone(c.Payload)
	}
	c.CRCs = slices.Clone(c.CRCs)
	return &c
}

// verifyHalves checks the data of a compare and write. The request may have checksums for the whole blocks of both
// halves, of the written half only, or none. Those of the second half go into the command.
func verifyHalves(c *copyset.Command, crcs []uint32) error {
	n := int(c.Length)
	if len(c.Payload) != 2*n {
		return fmt.Errorf("compare and write of %d bytes with %d", n, len(c.Payload))
	}
	whole := copyset.WholeBlocks(c.Offset, c.Length)
	if whole > 0 && len(crcs) == 2*whole {
		if err := verify(c, c.Payload[:n], crcs[:whole]); err != nil {
			return err
		}
		crcs = crcs[whole:]
	}
	if len(crcs) == 0 {
		return nil
	}
	c.CRCs = crcs
	return verify(c, c.Payload[n:], crcs)
}

// verify checks the whole blocks of data, which starts at the command's offset, against their checksums.
func verify(c *copyset.Command, data []byte, crcs []uint32) error {
	if len(crcs) != copyset.WholeBlocks(c.Offset, c.Length) {
		return fmt.Errorf("%d checksums for %d whole blocks", len(crcs), copyset.WholeBlocks(c.Offset, c.Length))
	}
	skip := int(-c.Offset % layout.BlockSize)
	if len(crcs) == 0 {
		return nil
	}
	if end := skip + len(crcs)*layout.BlockSize; end > len(data) {
		return fmt.Errorf("%d bytes for %d checksums", len(data), len(crcs))
	}
	if bad := layout.VerifyBlocks(data[skip:skip+len(crcs)*layout.BlockSize], crcs); bad >= 0 {
		return fmt.Errorf("block %d: %w", bad, errDamaged)
	}
	return nil
}

// mutation waits for the outcome of a command.
type mutation struct {
	se     *session
	id     uint64
	weight int
}

var mutations = sync.Pool{New: func() any { return new(mutation) }}

// Done sends the response.
func (m *mutation) Done(r multiraft.Reply) {
	se := m.se
	id := m.id
	weight := m.weight
	*m = mutation{}
	mutations.Put(m) // Done is called only once
	se.answer(weight, reply(id, &r))
}

// setMessage sets the response's message. Protobuf strings must be valid UTF-8, which a name in an error need not be.
func setMessage(p *chunkwire.Response, err error) {
	p.Message = strings.ToValidUTF8(err.Error(), "\uFFFD")
}

// reply builds the response to a mutation, or to a read that returns no data.
func reply(id uint64, r *multiraft.Reply) *chunkwire.Response {
	p := acquire()
	p.ID = id
	switch r.Status {
	case multiraft.Done:
		outcome(p, &r.Outcome)
	case multiraft.NotLeader:
		p.Status = chunkwire.NotLeader
		p.Leader = r.Leader
	case multiraft.NotReady, multiraft.Behind:
		p.Status = chunkwire.NotReady
	case multiraft.Busy:
		p.Status = chunkwire.Busy
	case multiraft.NoSpace:
		p.Status = chunkwire.NoSpace
	case multiraft.Damaged:
		p.Status = chunkwire.Checksum
	case multiraft.Invalid:
		p.Status = chunkwire.Invalid
	default:
		p.Status = chunkwire.IO
	}
	if r.Err != nil {
		setMessage(p, r.Err)
	}
	return p
}

func outcome(p *chunkwire.Response, o *copyset.Outcome) {
	switch o.Code {
	case copyset.OK:
		p.Status = chunkwire.OK
	case copyset.StaleFence:
		p.Status = chunkwire.StaleFence
	case copyset.StaleAccess:
		p.Status = chunkwire.StaleAccess
	case copyset.Miscompare:
		p.Status = chunkwire.Miscompare
	case copyset.Forgotten:
		p.Status = chunkwire.Forgotten
	case copyset.Held:
		p.Status = chunkwire.Busy
		p.Message = "a snapshot of the volume is being taken"
	case copyset.Lost:
		p.Status = chunkwire.Checksum
		p.Message = "the block was lost in a salvage"
	case copyset.Unfilled:
		p.Status = chunkwire.Unfilled
		p.Cut = o.Cut
	case copyset.Closed:
		p.Status = chunkwire.Busy
		p.Message = "the copyset is being salvaged"
	case copyset.Sealed:
		p.Status = chunkwire.Sealed
		p.Message = "the volume is moving to other copysets"
	case copyset.StaleCut:
		p.Status = chunkwire.StaleCut
		p.Cut = o.Cut
	default:
		p.Status = chunkwire.Invalid
	}
	p.Fence = o.Fence
	p.AccessGeneration = o.Access
	p.Offset = o.Offset
}
