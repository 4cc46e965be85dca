package peernet

import (
	"net"
	"runtime"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/protobuf/proto"

	raftv1 "github.com/ashlar-storage/ashlar/api/raft/v1"
	"github.com/ashlar-storage/ashlar/storage/stream"
)

// stamps returns the stamps of a link's next batch.
func stamps(t *testing.T, l *link) (out []uint64) {
	t.Helper()
	f := l.Next()
	if f == nil {
		return nil
	}
	b := &raftv1.Batch{}
	if err := proto.Unmarshal(f.Payload(nil), b); err != nil {
		t.Fatal(err)
	}
	for _, m := range b.GetMessages() {
		out = append(out, m.GetStamp())
	}
	return out
}

// TestQueueArrays: what was taken and what waits never share an array, however often the stream broke in between.
func TestQueueArrays(t *testing.T) {
	l := &link{}
	next := uint64(0)
	push := func() {
		next++
		l.start(l.add(new(heartbeat(next))))
	}
	for round := range 8 {
		push()
		if round%2 == 0 {
			l.drop() // the stream broke
			push()
		}
		if got := stamps(t, l); len(got) != 1 || got[0] != next {
			t.Fatalf("round %d: sent %d, not %d", round, got, next)
		}
		push() // while that is sent
		push()
		if got := l.taken[0]; got.Raft == nil || got.Stamp != next-2 {
			t.Fatalf("round %d: what was taken is message %d, not %d", round, got.Stamp, next-2)
		}
		if got := stamps(t, l); len(got) != 2 || got[0] != next-1 || got[1] != next {
			t.Fatalf("round %d: sent %d, not %d and %d", round, got, next-1, next)
		}
		if got := stamps(t, l); got != nil {
			t.Fatalf("round %d: sent %d once more", round, got)
		}
	}
}

// TestWaitingHoldsLittle: a small message that waits for a slow chunkserver holds little memory.
func TestWaitingHoldsLittle(t *testing.T) {
	const n = 20000
	inUse := func() uint64 {
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return m.HeapAlloc
	}
	l := &link{}
	before := inUse()
	for i := range uint64(n) {
		l.start(l.add(new(heartbeat(i))))
	}
	if held := int64(inUse()) - int64(before); held > 1<<10*n {
		t.Errorf("%d messages hold %d bytes", n, held)
	}
	if len(stamps(t, l)) == 0 {
		t.Error("nothing waits")
	}
}

// TestDeadPeerIsLoggedOnce: attempts that fail slowly, as they do at a machine that is off, add nothing to the log.
func TestDeadPeerIsLoggedOnce(t *testing.T) {
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer lis.Close()
	core, logs := observer.New(zap.InfoLevel)
	n := New(Config{Self: 1, Logger: zap.New(core)})
	defer n.Close()
	p := &peer{net: n, id: 2, address: lis.Addr().String()}
	p.newLink(stream.RaftControl).begin((*link).run)
	for range 3 {
		conn, err := lis.Accept()
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(redialMax + redialMin)
		conn.Close()
	}
	if logs.Len() != 1 {
		t.Errorf("the log has %v", logs.All())
	}
}
