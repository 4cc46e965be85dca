package copyset

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// swapsMax is the number of compare and writes of one (volume, initiator) that are remembered across a change of epoch.
const swapsMax = 16

// swap remembers a successful compare and write that the initiator has not acknowledged. The initiator may retry it in
// the next epoch, after its path has moved. If the replica still holds the written data, the retry gets OK instead of a
// false miscompare. A swap matches only once, and is forgotten at the following change of epoch.
type swap struct {
	seq    layout.Seq // 0 if it is from the previous epoch
	chunk  layout.ChunkID
	offset uint32
	digest [16]byte // of both halves of the payload
}

func digest(p []byte) (d [16]byte) {
	full := sha256.Sum256(p)
	copy(d[:], full[:])
	return d
}

// inherit returns the swaps that carry over to the next epoch: those not acknowledged by the low-water mark low.
func inherit(swaps []swap, low layout.Seq) []swap {
	swaps = slices.DeleteFunc(swaps, func(s swap) bool { return s.seq == 0 || s.seq < low })
	for i := range swaps {
		swaps[i].seq = 0
	}
	return arrange(swaps)
}

// arrange sorts swaps into encoding order. They are always kept in that order, so that all replicas evict the same
// swap, even after a restart or a raft snapshot.
func arrange(swaps []swap) []swap {
	slices.SortFunc(swaps, func(a, b swap) int {
		return cmp.Or(cmp.Compare(a.seq, b.seq), cmp.Compare(a.chunk.Index, b.chunk.Index), cmp.Compare(a.offset, b.offset))
	})
	return swaps
}

// acknowledged drops the swaps of this epoch below the low-water mark.
func acknowledged(swaps []swap, low layout.Seq) []swap {
	return slices.DeleteFunc(swaps, func(s swap) bool { return s.seq != 0 && s.seq < low })
}

// Comparison is the result of Compare. Together with the state, it determines the outcome of a compare and write.
type Comparison struct {
	// Differs is the offset in the range of the first unexpected byte, or -1.
	Differs int32
	// Written is set if the replica already has the data that the command would write.
	Written bool
}

// Compare compares the replica's data with both halves of a compare and write, all of one length.
func Compare(have, expect, update []byte) Comparison {
	return Comparison{Differs: firstDifference(have, expect), Written: bytes.Equal(have, update)}
}

// compareAndWrite compares the first half of the payload with the data and writes the second half.
func (ini *initiator) compareAndWrite(c *Command, d Data) (Outcome, error) {
	expect, update := c.Payload[:c.Length], c.Payload[c.Length:]
	found, err := d.Compare(c.Chunk, c.Offset, expect, update)
	if err != nil {
		return Outcome{}, err
	}
	if found.Differs >= 0 {
		at := slices.IndexFunc(ini.swaps, func(s swap) bool {
			return s.seq == 0 && s.chunk == c.Chunk && s.offset == c.Offset && s.digest == digest(c.Payload)
		})
		if at >= 0 && found.Written {
			ini.swaps[at].seq = c.Seq
			arrange(ini.swaps)
			return Outcome{Code: OK}, nil
		}
		return Outcome{Code: Miscompare, Offset: uint32(found.Differs)}, nil
	}
	if err := d.Write(c.Chunk, c.Offset, update, c.CRCs); err != nil {
		return Outcome{}, err
	}
	ini.swaps = slices.DeleteFunc(ini.swaps, func(s swap) bool { return s.chunk == c.Chunk && s.offset == c.Offset })
	if len(ini.swaps) >= swapsMax {
		ini.swaps = slices.Delete(ini.swaps, 0, 1)
	}
	ini.swaps = arrange(append(ini.swaps, swap{seq: c.Seq, chunk: c.Chunk, offset: c.Offset, digest: digest(c.Payload)}))
	return Outcome{Code: OK}, nil
}

// firstDifference returns the first index at which a and b, of one length, differ, or -1.
func firstDifference(a, b []byte) int32 {
	if bytes.Equal(a, b) {
		return -1
	}
	for i := range a {
		if a[i] != b[i] {
			return int32(i)
		}
	}
	return -1
}
