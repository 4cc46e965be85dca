package session

import (
	"testing"

	"github.com/ashlar-storage/ashlar/gateway/internal/bufferpool"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
)

// newWindow makes a window of WindowMin commands that may grow to most, with the memory for it.
func newWindow(t *testing.T, most int, pool *bufferpool.Pool) (*window, *memory) {
	t.Helper()
	m := &memory{pool: pool, limit: 1 << 20, slot: bufferpool.SizeMin}
	if err := m.reserve(WindowMin); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		m.unreserve()
		if used, _ := pool.Used(); used != 0 {
			t.Errorf("%d bytes are not given back", used)
		}
	})
	var w window
	w.start(firstSN, m.slots, most)
	return &w, m
}

// TestWindowOrder: requests are taken in the order of CmdSN, across the wrap, and each once.
func TestWindowOrder(t *testing.T) {
	w, _ := newWindow(t, WindowMin, bufferpool.New(1<<20))
	at := func(n uint32) pdu.CmdSN { return pdu.CmdSN(firstSN).Add(n) }
	if w.admits(at(WindowMin)) || !w.admits(at(WindowMin-1)) || w.admits(firstSN-1) {
		t.Fatal("the window is not the next WindowMin commands")
	}
	for _, n := range []uint32{3, 1, 4} {
		w.held[at(n)] = held{head: pdu.Header{0: byte(n)}}
	}
	if w.admits(at(3)) {
		t.Error("a repeated request is admitted")
	}
	if _, ok := w.pop(); ok {
		t.Fatal("a request overtakes a missing one")
	}
	w.plug(at(3)) // 0 and 2 count as received
	if !w.skips() {
		t.Error("the first request does not count as received")
	}
	for n := range uint32(5) {
		r, ok := w.pop()
		if skipped := n == 0 || n == 2; !ok || r.skip != skipped || !skipped && r.head[0] != byte(n) {
			t.Fatalf("request %d: %+v, %v", n, r, ok)
		}
	}
	if _, ok := w.pop(); ok || w.exp != at(5) {
		t.Errorf("ends at %v", w.exp)
	}
}

// TestWindowSize: a full window grows, an idle one shrinks while memory is short, and MaxCmdSN never goes back.
func TestWindowSize(t *testing.T) {
	const most = 4 * WindowMin
	pool := bufferpool.New(1 << 20)
	w, m := newWindow(t, most, pool)
	wider := 0
	for range 2 * WindowMin {
		w.next()
		if w.enter(m) {
			wider++
		}
	}
	if wider != 2 || w.size != most || m.slots != most || w.promised() > m.slots {
		t.Fatalf("wider %d times: %d commands, %d slots, %d promised", wider, w.size, m.slots, w.promised())
	}
	last := w.max
	for range 2 * WindowMin {
		w.leave()
	}
	if w.max.Less(last) {
		t.Errorf("MaxCmdSN went back from %v to %v", last, w.max)
	}
	others := int64(0)
	for n := int64(64 << 10); n > 0; n /= 2 {
		for pool.Extend(n) {
			others += n
		}
	}
	defer pool.Unreserve(others)
	last = w.max
	for range 8 {
		w.narrow(m)
	}
	if w.size != WindowMin || w.max != last || m.slots < w.promised() {
		t.Errorf("%d commands, %d slots, %d promised, MaxCmdSN %v", w.size, m.slots, w.promised(), w.max)
	}
}
