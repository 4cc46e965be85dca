package vfstest

import (
	"math/rand/v2"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// Crash returns a file system that a power failure at this moment could leave behind. Every synced byte and name
// survives; rng chooses a subset of the rest, with writes torn at SectorSize (see the package comment). With a nil rng,
// all unsynced changes are lost. The receiver is not modified, so goroutines that still use it do no harm, and it can
// be crashed again with another outcome. No locks are held in the new file system. The same state and seed give the
// same result.
func (m *Mem) Crash(rng *rand.Rand) *Mem { return m.CrashWith(rng, func() {}) }

// CrashWith is Crash for a disk that also has state outside m. It calls copyRest, which must not use m, while m cannot
// change, so that both copies are of one instant even if their user still runs.
func (m *Mem) CrashWith(rng *rand.Rand, copyRest func()) *Mem {
	m.mu.RLock()
	defer m.mu.RUnlock()
	defer copyRest()
	c := crasher{rng: rng, made: map[*memNode]*memNode{}, out: NewMem()}
	c.style = c.pickStyle()
	c.uniform = rng == nil || rng.IntN(2) == 0
	c.chooseTxs(m.mu.txs)
	c.out.mu.capacity = m.mu.capacity
	c.out.mu.root = c.build(m.mu.root)
	return c.out
}

// crashStyle determines which of a sequence of changes survive.
type crashStyle uint8

const (
	loseAll  crashStyle = iota // nothing survives
	keepAll                    // everything survives
	prefix                     // the oldest changes survive, and the next one is torn
	subset                     // each change survives as a whole or not
	sectors                    // each sector of each change survives independently
	styles   = 5
	loseHalf = 2 // one in two changes, sectors or names is lost
)

type crasher struct {
	rng     *rand.Rand
	style   crashStyle
	uniform bool // all files and directories have the same style
	kept    map[*memTx]bool
	made    map[*memNode]*memNode
	out     *Mem
}

func (c *crasher) pickStyle() crashStyle {
	if c.rng == nil {
		return loseAll
	}
	return crashStyle(c.rng.IntN(styles))
}

func (c *crasher) styleOfNext() crashStyle {
	if c.uniform {
		return c.style
	}
	return c.pickStyle()
}

// survivors returns which of n consecutive changes survive. torn is the index of the change that survives only in part,
// or -1.
func (c *crasher) survivors(style crashStyle, n int) (keep []bool, torn int) {
	keep = make([]bool, n)
	torn = -1
	cut := n
	if style == prefix {
		cut = c.rng.IntN(n + 1)
		if cut < n {
			torn = cut
			keep[cut] = true
		}
	}
	for i := range keep {
		switch style {
		case keepAll, sectors:
			keep[i] = true
		case prefix:
			keep[i] = keep[i] || i < cut
		case subset:
			keep[i] = c.rng.IntN(loseHalf) == 0
		}
	}
	return keep, torn
}

// chooseTxs decides which unsynced directory operations survive. If one does, so do the earlier ones on the same file,
// so a file never appears under two names.
func (c *crasher) chooseTxs(txs []*memTx) {
	c.kept = make(map[*memTx]bool, len(txs))
	style := c.styleOfNext()
	if style == sectors {
		style = subset
	}
	keep, torn := c.survivors(style, len(txs))
	later := map[*memNode]bool{}
	for i := len(txs) - 1; i >= 0; i-- {
		tx := txs[i]
		if keep[i] && i != torn || later[tx.node] {
			c.kept[tx] = true
			later[tx.node] = true
		}
	}
}

// build returns the state of n and its descendants after the crash.
func (c *crasher) build(n *memNode) *memNode {
	if made := c.made[n]; made != nil {
		return made
	}
	if !n.isDir {
		made := &memNode{memData: c.crashData(&n.memData)}
		c.made[n] = made
		return made
	}
	names := make(map[string]*memNode, len(n.durable))
	for name, child := range n.durable {
		names[name] = child
	}
	for _, e := range n.pending {
		if e.tx.done || c.kept[e.tx] {
			e.apply(names)
		}
	}
	made := newMemDir()
	c.made[n] = made
	for _, name := range sortedNames(names) {
		child := c.build(names[name])
		made.children[name], made.durable[name] = child, child
		child.links++
		if child.links == 1 {
			c.out.mu.used += int64(len(child.pages))
		}
	}
	return made
}

// crashData returns the content that a file has after the crash, all of it durable.
func (c *crasher) crashData(d *memData) memData {
	out := newMemData()
	for i, p := range d.stable {
		out.pages[i] = p
	}
	out.size = d.stableSize
	style := c.styleOfNext()
	keep, torn := c.survivors(style, len(d.changes))
	for i, ch := range d.changes {
		intact := style != sectors && i != torn
		if ch.resized && keep[i] && (intact || c.rng.IntN(loseHalf) == 0) {
			out.size = ch.size
		}
	}
	touched := make([]int64, 0, len(d.touched))
	for i := range d.touched {
		touched = append(touched, i)
	}
	slices.Sort(touched)
	for _, i := range touched {
		c.crashPage(d, &out, i, keep, func(change int32) bool {
			return style != sectors && int(change) != torn || c.rng.IntN(loseHalf) == 0
		})
	}
	out.cut()
	for i, p := range out.pages {
		out.stable[i] = p
	}
	out.stableSize = out.size
	return out
}

// crashPage gives each sector of page i the content that it had after its last surviving change.
func (c *crasher) crashPage(d, out *memData, i int64, keep []bool, sector func(change int32) bool) {
	var p *page
	for s := int64(0); s < PageSize; s += vfs.SectorSize {
		at := i*PageSize + s
		last := -1
		for k, change := range d.touched[i] {
			if keep[change] && sector(change) {
				last = k
			}
		}
		if last < 0 {
			continue
		}
		if p == nil {
			p = &page{frozen: true}
			if old := d.stable[i]; old != nil {
				p.b = old.b
			}
		}
		for _, change := range d.touched[i][:last+1] {
			d.changes[change].replay(p.b[s:s+vfs.SectorSize], at)
		}
	}
	if p != nil {
		out.pages[i] = p
	}
}

// replay applies the change to the bytes of a file that start at offset at.
func (ch *memChange) replay(b []byte, at int64) {
	lo := max(ch.off, at)
	hi := min(ch.end, at+int64(len(b)))
	switch {
	case lo >= hi:
	case ch.data == nil:
		clear(b[lo-at : hi-at])
	default:
		copy(b[lo-at:hi-at], ch.data[lo-ch.off:])
	}
}

// cut drops the bytes beyond the file size, which a file system never exposes.
func (d *memData) cut() {
	for i, p := range d.pages {
		switch lo := i * PageSize; {
		case p == nil:
		case lo >= d.size:
			d.pages[i] = nil
		case d.size < lo+PageSize:
			q := &page{frozen: true, b: p.b}
			clear(q.b[d.size-lo:])
			d.pages[i] = q
		}
	}
}
