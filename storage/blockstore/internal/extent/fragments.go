package extent

// Fragments measures the fragmentation of a chunk's blocks in the data file. The zero value has no blocks.
type Fragments struct {
	// Blocks is the number of blocks, and Pieces the number of fragments: runs that are contiguous in both the chunk
	// and the file. Least is the lowest possible value of Pieces, given the unallocated blocks in between.
	Blocks, Pieces, Least int
	// lastBlock and lastAddr describe the most recently added block.
	lastBlock uint32
	lastAddr  Addr
}

// Add adds the chunk's next allocated block. Blocks must be added in order.
func (p *Fragments) Add(block uint32, at Addr) {
	switch {
	case p.Blocks == 0 || p.lastBlock+1 != block:
		p.Least++
		p.Pieces++
	case p.lastAddr+1 != at:
		p.Pieces++
	}
	p.Blocks++
	p.lastBlock, p.lastAddr = block, at
}
