package peernet

import (
	"maps"
	"net"
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestAddressesAtTheLimit: a chunkserver that is no longer listed is kept until a new one needs its place.
func TestAddressesAtTheLimit(t *testing.T) {
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	n := New(Config{Self: 1})
	defer n.Close()
	defer func() { _ = lis.Close() }()
	if n.peersMax != layout.ChunkserversMax {
		t.Errorf("the limit is %d", n.peersMax)
	}
	n.peersMax = 3
	for _, step := range []struct{ listed, want []layout.ChunkserverID }{
		{[]layout.ChunkserverID{1, 2, 3}, []layout.ChunkserverID{2, 3}},
		{[]layout.ChunkserverID{1, 4}, []layout.ChunkserverID{2, 3, 4}},
		{[]layout.ChunkserverID{1, 3, 5}, []layout.ChunkserverID{3, 5}},
	} {
		addresses := map[layout.ChunkserverID]string{}
		for _, id := range step.listed {
			addresses[id] = lis.Addr().String()
		}
		n.SetAddresses(addresses)
		if got := slices.Sorted(maps.Keys(n.Links())); !slices.Equal(got, step.want) {
			t.Errorf("after the list %v it knows %v, want %v", step.listed, got, step.want)
		}
	}
}
