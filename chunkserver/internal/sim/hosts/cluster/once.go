package cluster

import "fmt"

// Responses rarely reveal a write that took effect twice: another write and a read have to come in between. So each block
// of a write names its command, and the copysets check that directly.

// effect is the change of a block, in any copy, by one try of the write that was sent at the moment call.
type effect struct{ call, try, chunk, block uint32 }

// putTry stores the command and its number of tries in a block, behind the value.
func putTry(block []byte, c *Command) {
	put(block[4:], uint32(c.Call))
	put(block[8:], uint32(c.Tries))
}

// writtenLocked records that a block was written, and reports it if the same write has changed it before.
func (cl *Cluster) writtenLocked(p place, block []byte) {
	e := effect{number(block[4:]), number(block[8:]), p.chunk.Index, p.block}
	if e.call != 0 && cl.written[e] {
		cl.FindLocked(fmt.Errorf("the write of %d, sent at %d, has taken effect twice in chunk %d", number(block), e.call, e.chunk))
	}
	cl.written[e] = true
}
