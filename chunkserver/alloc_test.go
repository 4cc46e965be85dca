package chunkserver

import (
	"bytes"
	"context"
	"runtime"
	"runtime/debug"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/stream"
)

// frameQueue is a source of frames.
type frameQueue chan *stream.Frame

func (q frameQueue) Next() *stream.Frame {
	select {
	case f := <-q:
		return f
	default:
		return nil
	}
}

// writer returns a function that writes data to copyset 1 and waits for the response. It allocates two objects.
func (b *testbed) writer() func(data []byte, crcs []uint32) chunkwire.Status {
	lead := b.leader()
	ctx, cancel := context.WithCancel(context.Background())
	conn, err := stream.Dial(ctx, nil, b.addr[lead], stream.Hello{Purpose: stream.Chunk, Cluster: testCluster, To: lead}, 1<<20)
	if err != nil {
		b.t.Fatal(err)
	}
	queue := make(frameQueue, 1)
	statuses := make(chan chunkwire.Status, 1)
	ended := make(chan struct{})
	go func() { // the cleanup waits for it
		defer close(ended)
		in := chunkwire.Responses{Take: func(p *chunkwire.Response) { statuses <- p.Status }}
		_ = conn.Run(ctx, queue, in.Parse, nil)
	}()
	b.t.Cleanup(func() {
		cancel()
		<-ended
	})
	r := chunkwire.Request{
		Op: chunkwire.Write, Copyset: 1, Chunk: layout.ChunkID{Volume: 9}, Initiator: 7,
		Fence: layout.Fence{Epoch: 1, Generation: 1}, AccessGeneration: 1,
	}
	guard := time.After(2 * hangMax)
	return func(data []byte, crcs []uint32) chunkwire.Status {
		r.ID++
		r.LowWater = r.Seq
		r.Seq++
		r.Length = uint32(len(data))
		r.Data = data
		r.CRCs = crcs
		f := &stream.Frame{Buf: make([]byte, 12, 256+r.Size()-r.Lent())}
		chunkwire.Begin(f)
		defer r.LendTo(f, r.Size()).End()
		queue <- f
		conn.Flush()
		select {
		case s := <-statuses:
			return s
		case <-guard:
			b.t.Fatal("no response")
			return 0
		}
	}
}

// TestWriteAllocations bounds what three replicas allocate for a write. Ticks, a slow follower and a collection only add
// to that, so the best round counts.
func TestWriteAllocations(t *testing.T) {
	const rounds, writes = 8, 16
	write := newTestbed(t, 1).writer()
	defer debug.SetGCPercent(debug.SetGCPercent(400)) // a collection empties the pools
	large := uint64(160 << 10)
	if testenv.Race {
		large = 1600 << 10 // its pools drop a quarter of the buffers
	}
	for _, c := range []struct {
		size           int
		objects, bytes uint64
	}{{4 << 10, 240, 56 << 10}, {1 << 20, 330, large}} {
		data := bytes.Repeat([]byte("ashlar!!"), c.size/8)
		crcs := layout.AppendCRCs(nil, data, 0)
		var objects, size uint64
		for range rounds {
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			for range writes {
				if s := write(data, crcs); s != chunkwire.OK {
					t.Fatalf("status %d", s)
				}
			}
			runtime.ReadMemStats(&after)
			objects = (after.Mallocs - before.Mallocs) / writes
			size = (after.TotalAlloc - before.TotalAlloc) / writes
			t.Logf("a write of %d bytes: %d objects, %d bytes", c.size, objects, size)
			if objects <= c.objects && size <= c.bytes {
				break
			}
		}
		if objects > c.objects || size > c.bytes {
			t.Errorf("a write of %d bytes allocates more than %d objects or %d bytes", c.size, c.objects, c.bytes)
		}
	}
}
