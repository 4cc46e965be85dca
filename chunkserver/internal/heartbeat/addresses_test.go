package heartbeat

import (
	"fmt"
	"maps"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// TestKeepsAllAddresses: the directory keeps each address of the largest cluster, also after chunkservers were replaced.
func TestKeepsAllAddresses(t *testing.T) {
	const largest = 10000
	fs := vfs.NewMem()
	listed := map[layout.ChunkserverID]string{}
	learn := func(addresses map[layout.ChunkserverID]string) {
		t.Helper()
		i, err := OpenIdentity(fs, "d")
		if err == nil {
			err = i.learn(addresses)
		}
		if err == nil {
			i, err = OpenIdentity(fs, "d")
		}
		if err != nil {
			t.Fatal(err)
		}
		if !maps.Equal(i.Addresses(), listed) || i.hasNew(addresses) {
			t.Fatalf("%d addresses are kept, and are not the %d of the cluster", len(i.Addresses()), len(listed))
		}
	}
	for id := range layout.ChunkserverID(largest) {
		listed[id+1] = fmt.Sprintf("host-%d:7500", id)
	}
	learn(listed)
	delete(listed, 5)
	listed[largest+1] = "new:7500"
	learn(listed)
	listed[1] = "moved:7500"
	learn(map[layout.ChunkserverID]string{1: listed[1]}) // restored metadata may lack chunkservers that still serve
}
