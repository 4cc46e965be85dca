package copyset

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

const memChunk = 1 << 20

var errDisk = errors.New("disk failed")

// mem is a replica's data in memory.
type mem struct {
	chunks   map[layout.ChunkID][]byte
	fail     bool
	writes   int
	versions map[layout.VolumeID][]uint64
	calls    []string
}

func newMem() *mem {
	return &mem{chunks: map[layout.ChunkID][]byte{}, versions: map[layout.VolumeID][]uint64{}}
}

func (m *mem) chunk(ch layout.ChunkID) []byte {
	if m.chunks[ch] == nil {
		m.chunks[ch] = make([]byte, memChunk)
	}
	return m.chunks[ch]
}

func (m *mem) Write(ch layout.ChunkID, off uint32, data []byte, _ []uint32) error {
	if m.fail {
		return errDisk
	}
	m.writes++
	copy(m.chunk(ch)[off:], data)
	return nil
}

func (m *mem) Compare(ch layout.ChunkID, off uint32, expect, update []byte) (Comparison, error) {
	if m.fail {
		return Comparison{}, errDisk
	}
	return Compare(m.chunk(ch)[off:][:len(expect)], expect, update), nil
}

func (m *mem) Discard(ch layout.ChunkID, off, length uint32) error {
	first := (off + layout.BlockSize - 1) / layout.BlockSize * layout.BlockSize
	if end := (off + length) / layout.BlockSize * layout.BlockSize; end > first {
		return m.WriteZeroes(ch, first, end-first)
	}
	return nil
}

func (m *mem) WriteZeroes(ch layout.ChunkID, off, length uint32) error {
	return m.Write(ch, off, make([]byte, length), nil)
}

func (m *mem) DeleteVolume(v layout.VolumeID) error {
	if m.fail {
		return errDisk
	}
	for ch := range m.chunks {
		if ch.Volume == v {
			delete(m.chunks, ch)
		}
	}
	delete(m.versions, v)
	return nil
}

func (m *mem) Versions() Versions { return m }

func (m *mem) Take(v layout.VolumeID, n uint64) error {
	if m.fail {
		return errDisk
	}
	m.versions[v] = append(m.versions[v], n)
	return nil
}

func (m *mem) Drop(v layout.VolumeID, n uint64) {
	m.versions[v] = slices.DeleteFunc(m.versions[v], func(have uint64) bool { return have == n })
}

// equal tells whether two media hold the same.
func (m *mem) equal(o *mem) bool {
	for _, pair := range [][2]*mem{{m, o}, {o, m}} {
		for ch, b := range pair[0].chunks {
			c := pair[1].chunks[ch]
			if c == nil {
				c = make([]byte, memChunk)
			}
			if !bytes.Equal(b, c) {
				return false
			}
		}
	}
	return true
}

// sample is a valid command with everything in it.
func sample() Command {
	p := bytes.Repeat([]byte{7}, 2*layout.BlockSize)
	return Command{
		Op: OpWrite, Chunk: layout.ChunkID{Volume: 3, Index: 4}, Offset: 512, Length: uint32(len(p)), Initiator: 5,
		Fence: layout.Fence{Epoch: 6, Generation: 7}, Access: 8, Seq: 9, LowWater: 2, Proposer: 10, Proposal: 11,
		CRCs: layout.AppendCRCs(nil, p, layout.BlockSize-512), Payload: p,
	}
}

func clone(c Command) Command {
	c.CRCs, c.Payload = slices.Clone(c.CRCs), slices.Clone(c.Payload)
	return c
}

// Rebase, Fill and Detach note the calls. The tests of package blockstore have their effect on the data.
func (m *mem) Rebase(v layout.VolumeID, n uint64, base layout.Base) error {
	if base.Lost() {
		return m.note(fmt.Sprintf("rebase %d as %d to lost", v, n))
	}
	return m.note(fmt.Sprintf("rebase %d as %d to %d@%d", v, n, base.Volume, base.Version))
}

func (m *mem) TakeLost(v layout.VolumeID, n uint64, _ layout.Base) error { return m.Take(v, n) }

func (m *mem) Fill(ch layout.ChunkID, _, _ uint32) error {
	return m.note(fmt.Sprint("fill ", ch.Volume))
}

func (m *mem) Supply(ch layout.ChunkID, _, _ uint32, _ []byte, _ []uint32) error {
	return m.note(fmt.Sprint("supply ", ch.Volume))
}

func (m *mem) Detach(v layout.VolumeID) { m.calls = append(m.calls, fmt.Sprint("detach ", v)) }

func (m *mem) note(call string) error {
	if m.fail {
		return errDisk
	}
	m.calls = append(m.calls, call)
	return nil
}
