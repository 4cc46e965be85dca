package scsi

import (
	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/thirdparty"
	"github.com/ashlar-storage/ashlar/gateway/internal/throttle"
)

// What commands cost under the limit of a volume. The transport makes them wait, before Execute.

// Throttling is how a limit treats a command.
type Throttling uint8

// The kinds of Throttling.
const (
	Counts    Throttling = iota // it counts, but never waits
	Waits                       // it waits for its cost
	Copies                      // it waits, and may be declined, because the host can copy the data itself
	NeedsData                   // its cost depends on its data-out
)

// opCopyOut is the operation code of EXTENDED COPY, POPULATE TOKEN and WRITE USING TOKEN.
const opCopyOut = 0x83

// Limited reports whether a limit may apply to c. For a copy, only Cost can tell. It follows Arrive.
func (n *Nexus) Limited(c *Command) bool {
	a := c.arrival.at
	return a != nil && (a.flow.Limited() || c.CDB[0] == opCopyOut)
}

// OwnFlow returns the flow of the nexus' only logical unit. It is nil if that has no limit, or if there are others.
func (n *Nexus) OwnFlow() *throttle.Flow {
	if all := n.view.Load().sorted; len(all) == 1 && all[0].flow.Limited() {
		return all[0].flow
	}
	return nil
}

// Decline makes Execute reject a copy with INSUFFICIENT RESOURCES, before it has any effect.
func (c *Command) Decline() { c.declined = true }

// Cost adds the cost of c to r, unless it returns NeedsData. It follows Arrive. c.CDB has at least 16 bytes, and
// hasData is true if c.DataOut is complete.
func (n *Nexus) Cost(c *Command, hasData bool, r *throttle.Request) Throttling {
	a := n.lookup(c.LUN)
	if a == nil || c.remapped(a) {
		return Counts
	}
	cost := throttle.Cost{}
	how := Waits
	switch op := c.CDB[0]; {
	case op != opUnmap && op != opWriteSame10 && op != opWriteSame16 && op != opCopyOut:
		cost, how = a.transferCost(c)
	case !hasData:
		return NeedsData
	case op == opUnmap:
		cost = a.unmapCost(c)
	case op != opCopyOut:
		cost = a.writeSameCost(c)
	case a.copyCost(c, r):
		return Copies
	}
	cost[throttle.Commands] = max(cost[throttle.Commands], 1)
	r.Add(a.flow, cost)
	return how
}

// Operation codes of the commands whose cost depends on their data.
const opWriteSame10, opUnmap, opWriteSame16 = 0x41, 0x42, 0x93

// Amplifies reports whether a command may access much more data than it transfers, and so may take long.
func Amplifies(cdb []byte) bool {
	switch cdb[0] {
	case opWriteSame10, opWriteSame16, opUnmap, opCopyOut, 0x2F, 0xAF, 0x8F: // ... and VERIFY
		return true
	}
	return false
}

// transferCost returns the cost of a command that its CDB describes. One that is too long will fail, and costs no
// bytes.
func (a *attachment) transferCost(c *Command) (cost throttle.Cost, how Throttling) {
	var e extent
	switch c.CDB[0] {
	case 0x08, 0x0A: // READ(6), WRITE(6)
		e = extent6(c)
	case 0x28, 0x2A, 0x2E, 0x2F: // READ, WRITE, WRITE AND VERIFY, VERIFY
		e = extent10(c)
	case 0xA8, 0xAA, 0xAE, 0xAF:
		e = extent12(c)
	case 0x88, 0x8A, 0x8E, 0x8F, 0x8B: // ... and ORWRITE
		e = extent16(c)
	case 0x9C: // WRITE ATOMIC
		e.blocks = uint64(c.u16(12))
	case 0x89: // COMPARE AND WRITE
		return throttle.Cost{throttle.Bytes: uint64(a.unit.BlockLength())}, Counts
	case 0x9E:
		if c.CDB[1]&serviceActionMask == 0x12 { // GET LBA STATUS
			return cost, Waits
		}
		return cost, Counts
	default:
		return cost, Counts
	}
	if a.bytes(e) > a.unit.Config().Limits.MaxTransfer {
		return cost, Waits
	}
	cost[throttle.Bytes] = uint64(a.bytes(e))
	switch c.CDB[0] {
	case 0x2E, 0xAE, 0x8E: // WRITE AND VERIFY reads its blocks back
		cost[throttle.Bytes] *= 2
	case 0x8B: // ORWRITE is one compare and write per Block
		cost[throttle.Commands] = (cost[throttle.Bytes] + backend.Block - 1) / backend.Block
	}
	return cost, Waits
}

// deallocatedPerCommand is the number of deallocated bytes that count as one command. They count as no bytes: no data
// moves, and discarding 1 TiB would take a day at the lowest limit.
const deallocatedPerCommand = 16 << 20

func deallocationCost(length int64) throttle.Cost {
	return throttle.Cost{throttle.Commands: uint64(length+deallocatedPerCommand-1) / deallocatedPerCommand}
}

func (a *attachment) unmapCost(c *Command) (cost throttle.Cost) {
	n := int(c.u16(7))
	if n < unmapHeader || len(c.DataOut) < n {
		return cost
	}
	list := parseUnmapList(c.DataOut[:n])
	limits := a.unit.Config().Limits
	if _, code := list.check(limits.MaxUnmapDescriptors, uint64(limits.MaxUnmap)>>a.unit.Shift(), a.unit.Blocks()); code != sense.NoSense {
		return cost
	}
	list.runs(func(e extent) bool {
		cost[throttle.Commands] += deallocationCost(a.bytes(e))[throttle.Commands]
		return true
	})
	return cost
}

func (a *attachment) writeSameCost(c *Command) (cost throttle.Cost) {
	e := extent10(c)
	block := c.DataOut
	if c.CDB[0] == opWriteSame16 {
		e = extent16(c)
		if c.CDB[1]&0x01 != 0 { // NDOB
			block = backend.Zeroes[:]
		}
	}
	switch {
	case a.bytes(e) > a.unit.Config().Limits.MaxWriteSame || len(block) > len(backend.Zeroes):
		return cost
	case isZeroBlock(block):
		return deallocationCost(a.bytes(e))
	}
	return throttle.Cost{throttle.Bytes: uint64(a.bytes(e))}
}

// copyCost adds what a host would pay on each volume if it copied the data itself. It reports whether the copy accesses
// anything.
func (a *attachment) copyCost(c *Command, r *throttle.Request) bool {
	n := uint64(c.u32(10))
	if n == 0 || uint64(len(c.DataOut)) < n {
		return false
	}
	m, request := a.nexus.config.Copies, &thirdparty.Request{Self: a.copyUnit(c), Find: a.nexus.copyUnits(c)}
	var accesses []thirdparty.Access
	switch c.CDB[1] & serviceActionMask {
	case 0x00:
		accesses = m.EstimateExtended(request, c.DataOut[:n])
	case 0x10:
		accesses = m.EstimatePopulate(request, c.DataOut[:n])
	case 0x11:
		accesses = m.EstimateWrite(request, c.DataOut[:n])
	}
	for _, x := range accesses {
		cost := throttle.Cost{throttle.Commands: 1, throttle.Bytes: uint64(x.Bytes)}
		if x.Zero {
			cost = deallocationCost(x.Bytes)
		}
		r.Add(x.Unit.Backend.(copyBackend).a.flow, cost)
	}
	return len(accesses) > 0
}
