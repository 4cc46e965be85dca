package sideload

import (
	"bytes"
	"io"
	"log"
	"testing"
	"unsafe"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/internal/base/payload"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// write returns a write of n bytes at off, with its checksums if that is said.
func write(off uint32, n int, summed bool) *copyset.Command {
	c := &copyset.Command{
		Op: copyset.OpWrite, Chunk: layout.ChunkID{Volume: 3}, Offset: off, Length: uint32(n), Initiator: 5,
		Fence: layout.Fence{Epoch: 1, Generation: 1}, Access: 1, Seq: 1, Payload: bytes.Repeat([]byte{7, 8, 9}, n/3+1)[:n],
	}
	if summed {
		for at := 0; at < n; at += layout.BlockSize {
			c.CRCs = append(c.CRCs, layout.CRC(c.Payload[at:at+layout.BlockSize]))
		}
	}
	return c
}

// TestTail: what is kept beside the log are the payloads of large writes of whole blocks.
func TestTail(t *testing.T) {
	for _, x := range []struct {
		what         string
		c            *copyset.Command
		tail, summed bool
	}{
		{"large", write(8192, Min, true), true, true},
		{"without checksums", write(8192, Min, false), true, false},
		{"small", write(8192, Min-layout.BlockSize, true), false, false},
		{"a part of a block", write(512, Min, false), false, false},
	} {
		data, _ := Encode(x.c)
		n, crc := New(nil).Tail(&raftpb.Entry{Data: data})
		if want := map[bool]int{true: len(x.c.Payload)}[x.tail]; n != want {
			t.Errorf("%s: a tail of %d bytes, want %d", x.what, n, want)
		}
		if x.tail && crc != layout.CRC(x.c.Payload) {
			t.Errorf("%s: checksum %#x", x.what, crc)
		}
		at := uintptr(unsafe.Pointer(&data[len(data)-len(x.c.Payload)]))
		if x.tail && at%vfs.DirectAlign != 0 {
			t.Errorf("%s: the payload lies at %#x, direct I/O copies it", x.what, at)
		}
		data[len(data)-1] ^= 1 // who applies it finds out later
		if x.tail && Summed(data, &raftlog.TailError{CRC: crc}) != x.summed {
			t.Errorf("%s: summed %v", x.what, !x.summed)
		}
	}
	if Summed(nil, &raftlog.TailError{}) {
		t.Error("nothing has checksums")
	}
}

// TestUnalignedTail: the tail begins with the first whole block, which lies as direct I/O wants it.
func TestUnalignedTail(t *testing.T) {
	s := New(nil)
	s.TakeUnaligned(true)
	for _, x := range []struct{ off, n, head int }{{512, Min, 3584}, {0, Min + 512, 0}, {3584, Min + 512, 512}} {
		c := write(uint32(x.off), x.n, false)
		c.CRCs = layout.AppendCRCs(nil, c.Payload, x.head)
		data, _ := Encode(c)
		n, crc := s.Tail(&raftpb.Entry{Data: data})
		if n != x.n-x.head || crc != layout.CRC(c.Payload[x.head:]) {
			t.Fatalf("%+v: a tail of %d bytes with checksum %#x", x, n, crc)
		}
		damage := &raftlog.TailError{CRC: crc}
		data[len(data)-n] ^= 1
		if !Summed(data, damage) || Summed(data, io.EOF) || Summed(data, &raftlog.TailError{CRC: crc, Load: blockstore.ErrLastBlock}) {
			t.Errorf("%+v: damage in a whole block is misjudged", x)
		}
		data[len(data)-1] ^= 1
		if Summed(data, damage) != (n%layout.BlockSize == 0) {
			t.Errorf("%+v: damage in the last block is misjudged", x)
		}
		if !vfs.IsAligned(data[len(data)-n:][:layout.BlockSize], 0) {
			t.Errorf("%+v: direct I/O copies the tail", x)
		}
	}
}

// TestEncodeInPlace: a payload in a buffer stays where it is, once. A payload elsewhere is copied.
func TestEncodeInPlace(t *testing.T) {
	c := write(0, 1<<20, true)
	want := c.AppendTo(nil)
	received, space := payload.New(len(c.Payload), 0)
	c.Buffer = received
	if data, b := Encode(c); b == received || !bytes.Equal(data, want) {
		t.Error("a payload outside the buffer was not copied")
	}
	copy(space, c.Payload)
	c.Payload, c.Buffer = space, received
	data, b := Encode(c)
	if b != received || b.Refs() != 2 || &data[len(data)-len(space)] != &space[0] {
		t.Error("the payload was copied, or its buffer not retained")
	}
	c.Proposal++
	if _, b = Encode(c); b == received || !bytes.Equal(data, want) {
		t.Error("the first encoding is wrong after a second one")
	}
}

// TestFree: the memory of a short command is used for the next one.
func TestFree(t *testing.T) {
	c := write(8192, 4096, true)
	want := c.AppendTo(nil)
	if n := testing.AllocsPerRun(100, func() {
		data, b := Encode(c)
		if !bytes.Equal(data, want) || b != nil {
			t.Fatal("another encoding")
		}
		Free(data)
	}); n > 1 { // what the pool holds is a pointer to it
		t.Errorf("%v allocations", n)
	}
}

// TestRaftCopies: Free relies on it that raft keeps nothing of what is proposed.
func TestRaftCopies(t *testing.T) {
	store := raft.NewMemoryStorage()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(store.ApplySnapshot(&raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{
		Index: new(uint64(1)), Term: new(uint64(1)), ConfState: &raftpb.ConfState{Voters: []uint64{1}},
	}}))
	n, err := raft.NewRawNode(&raft.Config{
		ID: 1, ElectionTick: 10, HeartbeatTick: 1, Storage: store, MaxSizePerMsg: 1 << 20, MaxInflightMsgs: 16,
		Logger: &raft.DefaultLogger{Logger: log.New(io.Discard, "", 0)},
	})
	must(err)
	must(n.Campaign())
	settle := func() (last *raftpb.Entry) {
		for n.HasReady() {
			rd := n.Ready()
			must(store.Append(rd.Entries))
			for _, e := range rd.Entries {
				last = e
			}
			n.Advance(rd)
		}
		return last
	}
	settle()
	data := []byte("proposed")
	must(n.Propose(data))
	copy(data, "replaced")
	if got := settle().GetData(); string(got) != "proposed" {
		t.Errorf("raft has %q", got)
	}
}
