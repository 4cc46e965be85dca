package peerlist

import (
	"maps"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

func TestList(t *testing.T) {
	fs := vfstest.NewMem()
	l, err := Open(fs, ".")
	if err != nil {
		t.Fatal(err)
	}
	want := map[layout.CopysetID]Record{}
	for i := range layout.CopysetID(20) {
		r := Record{Peer: layout.PeerID(i * 3), State: State(1 + i%4)}
		if err := l.Set(i+1, r); err != nil {
			t.Fatal(err)
		}
		if r.State == Removed {
			r.Removed = r.Peer
		}
		want[i+1] = r
	}
	want[3] = Record{Peer: 99, State: Removed, Removed: 99}
	if err := l.Set(3, want[3]); err != nil {
		t.Fatal(err)
	}
	again, err := Open(fs, ".")
	if err != nil {
		t.Fatal(err)
	}
	for _, x := range []*List{l, again} {
		if got := x.All(); !maps.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	}
	if again.Peer(3) != want[3] || again.Peer(77) != (Record{}) {
		t.Error("Peer differs from All")
	}
}

func TestSetFails(t *testing.T) {
	fs := vfstest.NewMem()
	l, err := Open(fs, ".")
	if err != nil {
		t.Fatal(err)
	}
	if err := l.Set(1, Record{Peer: 1, State: Live}); err != nil {
		t.Fatal(err)
	}
	fs.SetCapacity(1)
	if err := l.Set(2, Record{Peer: 2, State: Live}); err == nil {
		t.Fatal("a full disk took the list")
	}
	if len(l.All()) != 1 {
		t.Error("the list changed all the same")
	}
}

// TestRemovedIsKept: the highest id that was removed is known whatever becomes of the peers after it, and after each start.
func TestRemovedIsKept(t *testing.T) {
	fs := vfstest.NewMem()
	for _, r := range []Record{
		{Peer: 5, State: Live},
		{Peer: 5, State: Removed, Removed: 5},
		{Peer: 9, State: Creating, Removed: 5},
		{Peer: 5, State: Removed, Removed: 5}, // it was not made
		{Peer: 9, State: Live, Removed: 5},
		{Peer: 9, State: Distrusted, Removed: 5},
		{Peer: 9, State: Removing, Removed: 5},
		{Peer: 9, State: Removed, Removed: 9},
	} {
		l, err := Open(fs, ".")
		if err != nil {
			t.Fatal(err)
		}
		if err := l.Set(1, Record{Peer: r.Peer, State: r.State}); err != nil {
			t.Fatal(err)
		}
		again, err := Open(fs, ".")
		if err != nil {
			t.Fatal(err)
		}
		if l.Peer(1) != r || again.Peer(1) != r {
			t.Errorf("%+v, after a start %+v, want %+v", l.Peer(1), again.Peer(1), r)
		}
	}
}
