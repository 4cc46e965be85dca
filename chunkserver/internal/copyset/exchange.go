package copyset

import (
	"encoding/binary"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// exchangesMax limits the exchanges remembered per volume. The oldest is evicted first.
const exchangesMax = 256

// exchange remembers a successful exact compare and write (Command.Exact) for as long as both of these hold:
//
//  1. The initiator may not have received the response: it has not acknowledged it, and its epoch's low-water mark is
//     not above seq.
//  2. No command has changed a sector of the range since.
//
// After losing its path, the initiator may retry the command in a later epoch. It then gets OK instead of a false
// miscompare. Within the same epoch, an identical command is a new one, for example from a second user on the host, and
// is compared.
type exchange struct {
	initiator layout.InitiatorID
	epoch     layout.Epoch
	seq       layout.Seq
	chunk     uint32
	offset    uint32
	length    uint32
	digest    [16]byte // of both halves of the payload
}

// id returns a hash of the request that e remembers.
func (e *exchange) id() uint64 {
	var b encoder
	b.u(uint64(e.initiator), uint64(e.epoch), uint64(e.seq), uint64(e.chunk))
	sum := digest(b.b)
	return binary.LittleEndian.Uint64(sum[:])
}

// touches reports whether the range of c overlaps e.
func (e *exchange) touches(c *Command) bool {
	return e.chunk == c.Chunk.Index && e.offset < c.Offset+c.Length && c.Offset < e.offset+e.length
}

// changed forgets the exchanges whose range c has modified.
func (v *volume) changed(c *Command) {
	if len(v.exchanges) == 0 {
		return
	}
	if c.Op == OpDiscard && WholeBlocks(c.Offset, c.Length) == 0 {
		return
	}
	v.exchanges = slices.DeleteFunc(v.exchanges, func(e exchange) bool { return e.touches(c) })
}

// acknowledged forgets the exchanges of an initiator's epoch below low, whose responses it has received.
func (v *volume) acknowledged(id layout.InitiatorID, epoch layout.Epoch, low layout.Seq) {
	if len(v.exchanges) == 0 {
		return
	}
	v.exchanges = slices.DeleteFunc(v.exchanges, func(e exchange) bool { return e.initiator == id && e.epoch == epoch && e.seq < low })
}

// acknowledge forgets the exchange whose response the initiator has received, even if it has a newer epoch by now.
func (v *volume) acknowledge(c *Command) {
	v.exchanges = slices.DeleteFunc(v.exchanges, func(e exchange) bool {
		return e.initiator == c.Initiator && e.epoch == c.Fence.Epoch && e.seq == c.Seq
	})
}

// exchange compares the first half of the payload with the data and writes the second half.
func (v *volume) exchange(c *Command, d Data) (Outcome, error) {
	expect, update := c.Payload[:c.Length], c.Payload[c.Length:]
	found, err := d.Compare(c.Chunk, c.Offset, expect, update)
	if err != nil {
		return Outcome{}, err
	}
	now := exchange{c.Initiator, c.Fence.Epoch, c.Seq, c.Chunk.Index, c.Offset, c.Length, digest(c.Payload)}
	if found.Differs >= 0 {
		at := slices.IndexFunc(v.exchanges, func(e exchange) bool {
			again := e
			again.epoch, again.seq = now.epoch, now.seq
			return e.epoch < now.epoch && again == now
		})
		if at < 0 {
			return Outcome{Code: Miscompare, Offset: uint32(found.Differs)}, nil
		}
		v.exchanges[at] = now
		return Outcome{Code: OK}, nil
	}
	if err := d.Write(c.Chunk, c.Offset, update, c.CRCs); err != nil {
		return Outcome{}, err
	}
	v.changed(c)
	if len(v.exchanges) >= exchangesMax {
		v.exchanges = slices.Delete(v.exchanges, 0, 1)
	}
	v.exchanges = append(v.exchanges, now)
	return Outcome{Code: OK}, nil
}
