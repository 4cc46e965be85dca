package apply

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// logBegin is the last entry that the data of newData has.
const logBegin = 10

// replica applies a log of commands.
type replica struct {
	t        *testing.T
	data     *replicaData
	state    *copyset.State
	outcomes []copyset.Outcome
}

// newReplica returns a replica with the data of newData. damaged: its first block is damaged.
func newReplica(t *testing.T, damaged bool) *replica {
	t.Helper()
	d, f := newData(t)
	if damaged {
		if _, err := f.WriteAt([]byte{1}, layout.BlockSize); err != nil {
			t.Fatal(err)
		}
	}
	if d.readable(second, 0) == damaged {
		t.Fatalf("damaged is %v, and so is readable", damaged)
	}
	return &replica{t: t, data: d, state: copyset.New(nil, logBegin, 1)}
}

func (r *replica) applied() uint64 { return logBegin + uint64(len(r.outcomes)) }

// run applies the rest of the log. It repairs from the first peer that gives a copy that is accepted.
func (r *replica) run(log []copyset.Command, peers ...*replica) {
	r.t.Helper()
	for tries := 0; len(r.outcomes) < len(log); {
		index := r.applied() + 1
		c := log[len(r.outcomes)]
		if c.Op.Mutates() {
			c.Initiator = 1
			c.Fence = layout.Fence{Epoch: 1}
			c.Seq = layout.Seq(index)
		}
		r.data.Begin(index, nil)
		res, err := r.state.Apply(index, 1, c.AppendTo(nil), r.data)
		var e *blockstore.ChecksumError
		tries++
		switch {
		case err == nil && res.Outcome.Code != copyset.Invalid:
			r.data.End(index, 1)
			r.outcomes = append(r.outcomes, res.Outcome)
			tries = 0
		case tries > 3 || !errors.As(err, &e) || !slices.ContainsFunc(peers, func(p *replica) bool { return r.repair(e, p) == nil }):
			r.t.Fatalf("entry %d: %v, %v", index, res.Outcome.Code, err)
		}
	}
}

func (r *replica) repair(e *blockstore.ChecksumError, peer *replica) error {
	off := e.Block * layout.BlockSize
	from := r.applied()
	c, err := peer.data.Copy(e.Chunk, off, layout.BlockSize, from, peer.state.VersionAfter(e.Chunk.Volume, from))
	if err != nil {
		return err
	}
	return r.data.RepairForEntry(e.Chunk, off, &c, func() {})
}

// mustEqual compares the outcomes, the allocated space and the first block of the chunks with those of another replica.
func (r *replica) mustEqual(want *replica, chunks ...layout.ChunkID) {
	r.t.Helper()
	if !slices.Equal(r.outcomes, want.outcomes) || r.data.Ahead() {
		r.t.Errorf("outcomes %v, want %v; ahead: %v", r.outcomes, want.outcomes, r.data.Ahead())
	}
	for _, ch := range chunks {
		got, err := r.data.read(ch, 0, layout.BlockSize)
		right, _ := want.data.read(ch, 0, layout.BlockSize)
		if err != nil || !bytes.Equal(got, right) {
			r.t.Errorf("chunk %v ends with %#x, want %#x: %v", ch, got[len(got)-1], right[len(right)-1], err)
		}
		if got, want := r.data.cs.Usage()[ch.Volume], want.data.cs.Usage()[ch.Volume]; got != want {
			r.t.Errorf("chunk %v has %d bytes, want %d", ch, got, want)
		}
	}
}

// commands is a part of a log.
type commands = []copyset.Command

func write(ch layout.ChunkID, n int, v byte) commands {
	return commands{{Op: copyset.OpWrite, Chunk: ch, Length: uint32(n), Payload: blocks(1, v)[:n]}}
}

// compareAndWrite expects a value in the last sector of the first block.
func compareAndWrite(ch layout.ChunkID, expect byte) commands {
	payload := slices.Concat(blocks(1, expect)[:512], blocks(1, 0x77)[:512])
	return commands{{Op: copyset.OpCompareAndWrite, Chunk: ch, Offset: layout.BlockSize - 512, Length: 512, Payload: payload}}
}

func cutSteps(ch layout.ChunkID, n layout.Seq, ops ...copyset.Op) (all commands) {
	for _, op := range ops {
		all = append(all, copyset.Command{Op: op, Seq: n, Payload: cut.Volumes([]layout.VolumeID{ch.Volume})})
	}
	return all
}

func rebase(ch layout.ChunkID, n layout.Seq, on layout.ChunkID, version uint64) commands {
	return commands{{Op: copyset.OpRebase, Chunk: ch, Seq: n, Payload: cut.Base(layout.Base{Volume: on.Volume, Version: version})}}
}

func flatten(ch layout.ChunkID, rebased layout.Seq) commands {
	return commands{{Op: copyset.OpFill, Chunk: ch, Length: 3 * layout.BlockSize}, {Op: copyset.OpDetach, Chunk: ch, Seq: rebased}}
}

// TestInheritedAhead: a replica repairs a block with data that the volume got after a snapshot, because the peer has
// dropped that snapshot. Nothing that inherits from the snapshot gets these data.
func TestInheritedAhead(t *testing.T) {
	clone := layout.ChunkID{Volume: 4, Index: second.Index}
	third := layout.ChunkID{Volume: 5, Index: second.Index}
	begin := slices.Concat(write(second, 512, 0x11), cutSteps(second, 1, copyset.OpHold, copyset.OpKeep), write(second, layout.BlockSize, 0x55))
	cloned := rebase(clone, 2, second, 1)
	flat := flatten(clone, 2)
	for name, middle := range map[string]commands{
		"flatten":        slices.Concat(cloned, flat),
		"rollback":       slices.Concat(rebase(second, 2, second, 1), flatten(second, 2)),
		"partial write":  slices.Concat(cloned, write(clone, 1024, 0x22), flat),
		"partial zeroes": slices.Concat(cloned, commands{{Op: copyset.OpWriteZeroes, Chunk: clone, Length: 1024}}, flat),
		"compare":        slices.Concat(cloned, compareAndWrite(clone, 5), flat),
		"miscompare":     slices.Concat(cloned, compareAndWrite(clone, 0x55), rebase(clone, 3, layout.ChunkID{}, 0)),
		"clone of a clone": slices.Concat(cloned, cutSteps(clone, 3, copyset.OpHold, copyset.OpKeep), rebase(third, 4, clone, 3),
			flatten(third, 4), flat, cutSteps(clone, 3, copyset.OpDrop)),
	} {
		t.Run(name, func(t *testing.T) {
			log := slices.Concat(begin, middle, cutSteps(second, 1, copyset.OpDrop))
			healthy, lagging := newReplica(t, false), newReplica(t, true)
			healthy.run(log)
			lagging.run(log, healthy)
			lagging.mustEqual(healthy, second, clone, third)

			// A peer that is half way, with the wrong block in the snapshot, must not pass it on.
			halfway := newReplica(t, true)
			halfway.run(log[:len(begin)+1], healthy)
			lagging = newReplica(t, true)
			lagging.run(log[:len(begin)+1], healthy)
			if err := lagging.repair(&blockstore.ChecksumError{Chunk: middle[0].Chunk}, halfway); err == nil {
				t.Error("a replica serves a block that it inherits from a version that may be wrong")
			}
		})
	}
}
