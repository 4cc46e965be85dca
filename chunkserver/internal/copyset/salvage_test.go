package copyset

import (
	"bytes"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestSalvage: a salvage is in the encoding, and only then. A host's command that reaches the log of a closed copyset
// changes nothing but the applied index.
func TestSalvage(t *testing.T) {
	s := New(&Members{Version: 500}, 1, 1)
	if b := s.Marshal(); b[0] != blobVersion {
		t.Fatalf("a state without a salvage has version %#x", b[0])
	}
	cc := (&Salvage{Number: 3, Peer: 10, Chunkserver: 1, Version: 100}).Raft()
	if _, err := decodeChange(cc.GetContext()); cc.LeaveJoint() || err == nil {
		t.Error("a release without salvages would apply the entry")
	}
	if ok, err := s.ApplyChange(2, 200, cc); !ok || err != nil || s.Members().Version != 501 || !s.Members().Voter(10) {
		t.Fatalf("%v, %v: %+v", ok, err, s.Members())
	}
	apply := func(c Command, want Code, closed bool) {
		t.Helper()
		index, _ := s.Applied()
		res, err := s.Apply(index+1, 201, c.AppendTo(nil), nil)
		if err != nil || res.Outcome.Code != want {
			t.Fatalf("op %d: %v, %v", c.Op, res.Outcome.Code, err)
		}
		live := s.View().Salvaged()
		b := s.Marshal()
		for n := range b {
			if _, err := Unmarshal(b[:n]); err == nil {
				t.Fatalf("%d of %d bytes were accepted", n, len(b))
			}
		}
		if s, err = Unmarshal(b); err != nil || !bytes.Equal(s.Marshal(), b) {
			t.Fatalf("the encoding changed: %v", err)
		}
		if want := (Salvaged{Number: 3, Term: 200, Closed: closed}); live != want || s.View().Salvaged() != want {
			t.Fatalf("after op %d: %+v, decoded %+v", c.Op, live, s.View().Salvaged())
		}
	}
	host := Command{Chunk: layout.ChunkID{Volume: 1}, Initiator: 1, Fence: layout.Fence{Epoch: 1}, Access: 7, Seq: 1, Length: SectorSize}
	for _, host.Op = range []Op{OpDiscard, OpWriteZeroes, OpRaise} {
		apply(host, Closed, true)
		if len(s.volumes) != 0 {
			t.Fatalf("op %d left a trace", host.Op)
		}
	}
	apply(Command{Op: OpRaiseAccess, Chunk: host.Chunk, Access: 7}, OK, true)
	apply(Command{Op: OpOpen}, Invalid, true)
	apply(Command{Op: OpOpen, Seq: 2}, StaleCut, true)
	apply(Command{Op: OpOpen, Seq: 4}, StaleCut, true)
	apply(Command{Op: OpOpen, Seq: 3}, OK, false)
	apply(Command{Op: OpOpen, Seq: 3}, OK, false)
	apply(host, OK, false)
}
