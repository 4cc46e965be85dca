package stream

import (
	"bytes"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/trust/trusttest"
)

// TestRaftSnapshotIsEncrypted: a raft snapshot is encrypted without encrypt-data, unlike entries.
func TestRaftSnapshotIsEncrypted(t *testing.T) {
	id := trusttest.Closed(t).Machine(t, trust.Chunkserver)
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	service := Service{Max: testMax, Serve: echo}
	s := NewServer(lis, Config{Cluster: testCluster, Self: 3, Identity: id, Services: map[Purpose]Service{RaftData: service, RaftSnapshot: service}})
	var wg sync.WaitGroup
	wg.Go(func() { _ = s.Run(t.Context()) })
	t.Cleanup(wg.Wait)
	for _, p := range []Purpose{RaftData, RaftSnapshot} {
		address, seen := tap(t, lis.Addr().String())
		c, err := Dial(t.Context(), id, address, Hello{Purpose: p, Cluster: testCluster, From: 2, To: 3}, testMax)
		if err != nil {
			t.Fatal(err)
		}
		got := make(chan struct{}, 1)
		r := run(t, c, func([]byte) error { got <- struct{}{}; return nil })
		r.put(patterned(4096))
		r.Flush()
		select {
		case <-got:
		case <-time.After(patience):
			t.Fatal("no response")
		}
		if plain := bytes.Contains(seen(), patterned(4096)[:64]); plain != (p == RaftData) {
			t.Errorf("purpose %d in plaintext: %v", p, plain)
		}
	}
}
