package chunkrpc

import (
	"testing"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/storage/stream"
	"github.com/ashlar-storage/ashlar/storage/stream/streamtest"
)

// TestShared: a client learns that another one uses a different volume, and only for as long as it does.
func TestShared(t *testing.T) {
	s := New(nil, 2, nil)
	s.groups = newFake()
	address := serve(t, s)
	var clients [2]peer
	for i := range clients {
		clients[i] = peer{streamtest.Dial(t, address, stream.Hello{Purpose: stream.Chunk, Cluster: testCluster})}
	}
	for i, step := range []struct {
		client int
		volume uint64
		shared bool
	}{{0, 9, false}, {1, 9, false}, {1, 7, true}, {0, 9, true}, {0, 9, false}, {1, 9, true}, {1, 9, false}} {
		w := writeOf(uint64(i+1), make([]byte, 4096))
		p := clients[step.client]
		w.Volume = step.volume
		p.send(t, &chunkv1.Requests{Version: 1, Requests: []*chunkv1.Request{w}})
		if r, err := p.recv(); err != nil || r.GetResponses()[0].GetShared() != step.shared {
			t.Errorf("step %d: %v, %v", i, r, err)
		}
	}
}
