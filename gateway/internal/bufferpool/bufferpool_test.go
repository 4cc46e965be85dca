package bufferpool

import (
	"errors"
	"sync"
	"sync/atomic"
	"testing"
)

// TestReservationsLeaveRoomForLoans: the reservations of new sessions cannot use up the memory that existing sessions need for
// buffers.
func TestReservationsLeaveRoomForLoans(t *testing.T) {
	p := New(1 << 20)
	for i := range 12 {
		if err := p.Reserve(64 << 10); err != nil {
			t.Fatalf("reservation %d: %v", i, err)
		}
	}
	if err := p.Reserve(1); !errors.Is(err, ErrLimit) {
		t.Fatalf("more than three quarters are reserved: %v", err)
	}
	b := p.TryAcquire(256 << 10)
	if b == nil {
		t.Fatal("the last quarter can not be lent")
	}
	b.Release()
	p.Unreserve(64 << 10)
	if err := p.Reserve(64 << 10); err != nil {
		t.Fatalf("what was given back can not be reserved: %v", err)
	}
}

// TestPlaces: the expected number of sessions get their base reservations, however much others have reserved or acquired.
func TestPlaces(t *testing.T) {
	const place, expected = 4 << 10, 20
	p := New(1 << 20)
	p.ReserveBases(expected, place)
	if used, _ := p.Used(); used != 0 {
		t.Errorf("%d bytes are used by nobody", used)
	}
	if !p.HasHeadroom(0) || p.HasHeadroom(512<<10) {
		t.Error("half of the room is pending, or nothing is")
	}
	var extended int64
	for n := int64(256 << 10); n > 0; n /= 2 {
		for p.Extend(n) {
			extended += n
		}
	}
	if p.HasHeadroom(0) {
		t.Errorf("there is room beside %d bytes", extended)
	}
	var lent []*Buffer
	for b := p.TryAcquire(SizeMin); b != nil; b = p.TryAcquire(SizeMin) {
		lent = append(lent, b)
	}
	for i := range expected {
		if n, err := p.AcquireBase(); err != nil || n != place {
			t.Fatalf("session %d: %d bytes, %v", i, n, err)
		}
	}
	if _, err := p.AcquireBase(); !errors.Is(err, ErrLimit) {
		t.Errorf("a session more than expected, without memory: %v", err)
	}
	for _, b := range lent {
		b.Release()
	}
	p.Unreserve(extended)
	if _, err := p.AcquireBase(); err != nil {
		t.Errorf("a session more than expected: %v", err)
	}
	for range expected + 1 {
		p.ReleaseBase()
	}
	if used, _ := p.Used(); used != 0 {
		t.Errorf("%d bytes are left", used)
	}
}

func TestPoolLimits(t *testing.T) {
	p := New(1 << 20)
	if err := p.Reserve(512 << 10); err != nil {
		t.Fatal(err)
	}
	a := p.TryAcquire(256<<10 - 5)
	b := p.TryAcquire(256 << 10)
	if a == nil || b == nil || a.Len() != 256<<10-5 {
		t.Fatal("loans within the limit fail")
	}
	if p.TryAcquire(1) != nil {
		t.Fatal("a loan beyond the limit succeeds")
	}
	if err := p.Reserve(1); !errors.Is(err, ErrLimit) {
		t.Fatalf("reservation beyond the limit: %v", err)
	}
	r := p.AcquireReserved(4096) // covered by the reservation
	r.Release()
	woken := 0
	w := Waiter{Wake: func() { woken++ }}
	v := Waiter{Wake: func() { woken += 10 }}
	p.Await(&w, 200<<10)
	p.Await(&v, 4096)
	if p.Granted(&w) != nil || p.Granted(&v) != nil || woken != 0 {
		t.Fatal("granted too early, or out of order")
	}
	a.Release()
	if woken != 1 {
		t.Fatalf("woken %d", woken)
	}
	if p.TryAcquire(1) != nil {
		t.Fatal("a loan overtakes one that waits")
	}
	g := p.Granted(&w)
	if g == nil || g.Len() != 200<<10 {
		t.Fatal("not granted")
	}
	p.Withdraw(&v)
	p.Withdraw(&v)
	b.Release()
	g.Release()
	p.Await(&w, 4096)
	p.Withdraw(&w) // after it was granted
	p.Unreserve(512 << 10)
	if used, _ := p.Used(); used != 0 || p.Waiting() != 0 {
		t.Fatalf("%d bytes, %d waiters left", used, p.Waiting())
	}
}

func TestPoolCounts(t *testing.T) {
	p := New(1 << 20)
	b := p.TryAcquire(100)
	b.Bytes()[0] = 1
	b.Retain()
	b.Release()
	b.Release()
	if poison && b.mem[0] != poisonByte {
		t.Error("a free buffer is not poisoned")
	}
	for name, f := range map[string]func(){
		"release": func() { c := New(1 << 20).TryAcquire(1); c.Release(); c.Release() },
		"retain":  func() { c := New(1 << 20).TryAcquire(1); c.Release(); c.Retain() },
		"size":    func() { p.AcquireReserved(SizeMax + 1) },
		"zero":    func() { p.AcquireReserved(0) },
	} {
		func() {
			defer func() {
				if recover() == nil {
					t.Errorf("%s does not panic", name)
				}
			}()
			f()
		}()
	}
}

func TestPoolClasses(t *testing.T) {
	for _, c := range []struct {
		n    int
		size int64
	}{{1, 4096}, {4096, 4096}, {4097, 8192}, {65536, 65536}, {65537, 131072}, {SizeMax, SizeMax}} {
		if got := Size(c.n); got != c.size {
			t.Errorf("class of %d: %d, want %d", c.n, got, c.size)
		}
	}
}

// TestPoolConcurrent: many goroutines compete for little memory. Each gets its buffers, and the limit is never exceeded.
func TestPoolConcurrent(t *testing.T) {
	p := New(64 << 10)
	var held atomic.Int64
	var all sync.WaitGroup
	for range 16 {
		all.Go(func() {
			wake := make(chan struct{}, 1)
			w := Waiter{Wake: func() { wake <- struct{}{} }}
			for i := range 300 {
				n := 4096 << (i % 4)
				b := p.TryAcquire(n)
				if b == nil {
					p.Await(&w, n)
					<-wake
					b = p.Granted(&w)
					if b == nil {
						t.Error("woken without memory")
						return
					}
				}
				if now := held.Add(int64(len(b.mem))); now > 64<<10 {
					t.Errorf("%d bytes are out", now)
				}
				held.Add(-int64(len(b.mem)))
				b.Release()
			}
		})
	}
	all.Wait()
	if used, _ := p.Used(); used != 0 {
		t.Errorf("%d bytes left", used)
	}
}
