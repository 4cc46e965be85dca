package cluster

import (
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// filledVolume is the volume that is filled again and again.
	filledVolume = layout.VolumeID(90)
	// fillHosts use it at the same time, with fillOperations each in one fill. Their numbers begin at fillHostFirst.
	fillHosts, fillOperations = 2, 6
	fillHostFirst             = probers - fillHosts
	// fillsLeast is the number of fills that the faults last for.
	fillsLeast = 5
	// fillThink is the longest pause between two steps of a host or a worker.
	fillThink = 30 * time.Millisecond
)

// Supplier gives a volume one source after the other, while hosts use it. It acts as the metaserver and the workers, and repeats
// their commands much later, also in other fills. Each fill has its own history, which begins with the content of its source.
type Supplier struct {
	cl *Cluster
	// sender sends the commands of the metaserver and the workers. locker is a host that never abandons an operation.
	sender *Cutter
	locker *Client
	hosts  []*Client
	// Fills has the volume's chunk in each fill.
	Fills  []*Copyset
	number uint64
	done   bool
}

// source is the source of one fill.
type source struct {
	*Supplier
	number uint64
	// blocks has the value of each block. Those from holes on are 0.
	blocks [AreaBlocks]uint32
	holes  int
}

// StartSupplier starts the cluster's Supplier. It stops when the faults end.
func (cl *Cluster) StartSupplier() {
	f := &Supplier{cl: cl, locker: newClient(cl, ringFirst+ringClients+2)}
	f.sender = &Cutter{cl: cl, client: f.locker}
	for i := range fillHosts {
		f.hosts = append(f.hosts, newClient(cl, fillHostFirst+i))
	}
	cl.Supplier = f
	cl.Spawn(nil, "supplier", func() {
		for !cl.Quiet && cl.Finding == nil {
			f.fill()
		}
		f.done = true
	})
}

// Done reports whether the Supplier has stopped. It is true for nil.
func (f *Supplier) Done() bool { return f == nil || f.done }

// Enough reports whether the faults may end. It is true for nil.
func (f *Supplier) Enough() bool { return f == nil || len(f.Fills) > fillsLeast }

// Leave is Client.Leave for the hosts.
func (f *Supplier) Leave() {
	for _, c := range append([]*Client{f.locker}, f.hosts...) {
		c.Leave()
	}
}

// fill runs one fill. Most end with a DETACH; the others are replaced by the next one, or by a loss.
func (f *Supplier) fill() {
	cl := f.cl
	s := f.begin()
	if cl.Dice.IntN(3) == 0 {
		f.retryLock(s)
	}
	running := len(f.hosts)
	for _, c := range f.hosts {
		cl.Spawn(nil, "fill host", func() {
			for range fillOperations {
				cl.Sleep(cl.Within(fillThink))
				c.One(s, s.source.draw(c))
			}
			running--
		})
	}
	ends := cl.Dice.IntN(4) > 0
	if ends {
		s.source.pass(s)
	}
	cl.Park(func() bool { return running == 0 }, 0)
	f.locker.One(s, &Operation{N: Area})
	if !ends && cl.Dice.IntN(2) == 0 {
		f.lose(s)
	}
}

// begin starts a fill from a new source.
func (f *Supplier) begin() *Copyset {
	cl := f.cl
	s := *cl.Sets[0] // it shares the maps of peers
	s.Chunk.Volume = filledVolume
	s.History = nil
	f.number++
	s.source = &source{Supplier: f, number: f.number, holes: AreaBlocks - cl.Dice.IntN(AreaBlocks/3)}
	for i := range s.source.holes {
		cl.values++
		s.source.blocks[i] = cl.values
		s.History = append(s.History, &Operation{
			Kind: copyset.OpWrite, First: i * BlockSectors, N: BlockSectors, Value: cl.values, Out: copyset.Outcome{Code: copyset.OK},
			Call: 2 * uint64(i), Ret: 2*uint64(i) + 1, // one after the other, or the check would try all their orders
		})
	}
	f.must(&s, copyset.Command{Op: copyset.OpLose, Seq: layout.Seq(f.number), Payload: cut.Base(layout.UnfilledBase(mapUpTo(s.Chunk)))})
	f.Fills = append(f.Fills, &s)
	cl.Stats.Fills++
	return &s
}

// mapUpTo returns the geometry of a volume that ends with the used part of a chunk.
func mapUpTo(ch layout.ChunkID) *layout.Map {
	const size = 32 * layout.BlockSize
	return &layout.Map{Size: int64(ch.Index)*size + AreaBlocks*layout.BlockSize, ChunkSize: size, StripeUnit: size, StripeCount: 1}
}

// must sends a command that the copyset has to take. It is sometimes sent once more, much later.
func (f *Supplier) must(s *Copyset, cmd copyset.Command) {
	cmd.Chunk = s.Chunk
	if code := f.sender.Send(s, cmd, true); code != copyset.OK {
		f.cl.Find("op %d of fill %d is answered %v", cmd.Op, cmd.Seq, code)
	}
}

// lose marks the content as lost, as a salvage does. No SUPPLY or DETACH may then make it readable, whatever its number.
func (f *Supplier) lose(s *Copyset) {
	f.number++
	f.must(s, copyset.Command{Op: copyset.OpLose, Seq: layout.Seq(f.number), Payload: cut.Base(layout.LostBase(mapUpTo(s.Chunk)))})
	same := *s.source
	same.number = f.number
	same.supply(s, 0, AreaBlocks)
	f.must(s, copyset.Command{Op: copyset.OpDetach, Seq: layout.Seq(f.number)})
	f.locker.seq++
	partial := f.locker.command(s, &Operation{Kind: copyset.OpWriteZeroes, First: f.cl.Dice.IntN(Area), N: 1})
	if code := f.sender.Send(s, partial, false); code != copyset.Lost {
		f.cl.Find("a change of a lost block is answered %v", code)
	}
}

// retryLock repeats a compare and write in a new epoch, as a host does that has lost the response. A SUPPLY in between must not
// make the copyset forget that it has succeeded.
func (f *Supplier) retryLock(s *Copyset) {
	c := f.locker
	block := f.cl.Dice.IntN(AreaBlocks)
	o := &Operation{Kind: copyset.OpCompareAndWrite, First: block * BlockSectors, N: 1, Expect: []uint32{s.source.blocks[block]}}
	c.One(s, o)
	s.source.supply(s, block, block+1)
	c.epoch++
	c.seq = 1
	if code := f.sender.Send(s, c.command(s, o), false); code != copyset.OK {
		f.cl.Find("the retry of %v is answered %v", o, code)
	}
}

// draw returns an operation of a host. Half of the compare and writes expect the source's data, without reading it first.
func (x *source) draw(c *Client) *Operation {
	o := c.Draw()
	if o.Kind == copyset.OpCompareAndWrite && c.rng.IntN(2) == 0 {
		for i := range o.N {
			o.Expect = append(o.Expect, x.blocks[(o.First+i)/BlockSectors])
		}
	}
	return o
}

// pass supplies all data of the source, but not its holes, and then ends the fill.
func (x *source) pass(s *Copyset) {
	cl := x.cl
	for first := 0; first < x.holes; {
		cl.Sleep(cl.Within(2 * fillThink))
		end := min(first+[]int{1, 3, 8, 16}[cl.Dice.IntN(4)], x.holes) // the longest is sideloaded
		x.supply(s, first, end)
		first = end
	}
	x.must(s, copyset.Command{Op: copyset.OpDetach, Seq: layout.Seq(x.number)})
}

// supply supplies the blocks from first to end.
func (x *source) supply(s *Copyset, first, end int) {
	send := func(first, end int, data []byte) {
		x.must(s, copyset.Command{
			Op: copyset.OpSupply, Seq: layout.Seq(x.number), Offset: uint32(first) * layout.BlockSize, Length: uint32(end-first) * layout.BlockSize,
			Payload: data, CRCs: layout.AppendCRCs(nil, data, 0),
		})
	}
	if last := min(end, x.holes); first < last {
		data := make([]byte, (last-first)*layout.BlockSize)
		for i, block := range slices.Collect(slices.Chunk(data, layout.BlockSize)) {
			fill(block, x.blocks[first+i])
		}
		send(first, last, data)
	}
	if first = max(first, x.holes); first < end {
		send(first, end, nil)
	}
}

// fetch supplies the blocks of an operation that a copyset has rejected for the fill with the given number. A mutation gets a new
// sequence number. Before that, a late duplicate with the old one may arrive.
func (c *Client) fetch(s *Copyset, o *Operation, number uint64) {
	if s.source == nil || number != s.source.number {
		c.cl.Find("client %d: %v is rejected for fill %d", c.id, o, number)
		return
	}
	c.cl.Stats.Fetches++
	s.source.supply(s, o.First/BlockSectors, (o.First+o.N+BlockSectors-1)/BlockSectors)
	if o.Kind == 0 {
		return
	}
	if c.rng.IntN(2) == 0 {
		cmd := c.command(s, o)
		if r, answered := c.propose(s, c.where(s), &cmd); answered && r.Status == multiraft.Done && r.Outcome.Code != copyset.Unfilled {
			c.cl.Find("client %d: the duplicate of the rejected %v is answered %v", c.id, o, r.Outcome.Code)
		}
	}
	c.seq++
}
