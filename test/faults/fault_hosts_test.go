//go:build e2e

package faults

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
)

// TestFaultHosts: a host ends, or goes on elsewhere, with writes under way, and the same blocks are written anew. The later write stays.
func TestFaultHosts(t *testing.T) {
	cl := e2e.StartCluster(t, cluster.Options{Gateways: 2})
	e2e.AwaitHealthy(t, cl, 30*time.Second)
	for _, c := range []struct {
		name  string
		check func(*succession)
	}{
		{"logout", (*succession).logout},
		{"abort", (*succession).abort},
		{"switched off", (*succession).switchedOff},
		{"returned", (*succession).returned},
		{"lock", (*succession).lock},
		{"lock whose answer was lost", (*succession).lockAnswerLost},
	} {
		t.Run(c.name, func(t *testing.T) { c.check(&succession{t: t, cl: cl}) })
	}
}

// succession is about two hosts, or two paths of one, that write the same blocks one after the other.
type succession struct {
	t  *testing.T
	cl *cluster.Cluster
}

// blocks is how many blocks are written, each in a chunk of its own.
const blocks = 32

func (s *succession) host(name string) staleHost {
	return staleHost{s.t, s.cl, "iqn.2026-11.dev.ashlar.test:" + name}
}

func (s *succession) lba(i int) uint32 { return uint32(40_000 + i*(16<<20/512)) }

// start sends a write of each block, and returns their task tags.
func (s *succession) start(h *wire.Host, fill byte) (tags []uint32) {
	s.t.Helper()
	for i := range blocks {
		itt, err := h.Start(staleCDB(0x2a, s.lba(i)), 0, bytes.Repeat([]byte{fill}, staleLength))
		e2e.Must(s.t, err)
		tags = append(tags, itt)
	}
	return tags
}

// await takes what comes until there is an answer of that opcode, which has to be the good one.
func (s *succession) await(h *wire.Host, opcode byte) {
	s.t.Helper()
	for {
		p, err := h.Next()
		e2e.Must(s.t, err)
		if p.Opcode() == opcode {
			if p.BHS[2] != 0 {
				s.t.Fatalf("opcode %#02x with response %d", opcode, p.BHS[2])
			}
			return
		}
	}
}

// finish takes the answers to the writes of start. One that was aborted, because the path moved while a leader was away, is written again.
// So is one that reports a change of the optimized path. It returns the error of a connection that has failed.
func (s *succession) finish(at staleHost, h *wire.Host, fill byte, tags []uint32) error {
	s.t.Helper()
	var again []int
	for range tags {
		p, err := h.Next()
		if err != nil {
			return err
		}
		block := slices.Index(tags, p.ITT())
		if p.Opcode() != wire.OpResponse || block < 0 {
			s.t.Fatalf("opcode %#02x for %d", p.Opcode(), p.ITT())
		}
		if status, sense := p.BHS[3], wire.ParseSense(p.Data); status == 2 && (sense.Key == 0x0b || sense == wire.Sense{Key: 0x06, ASC: 0x2a, ASCQ: 0x06}) {
			again = append(again, block)
		} else if status != 0 {
			s.t.Fatalf("block %d: status %d, %v", block, status, sense)
		}
	}
	for _, i := range again {
		at.write(h, s.lba(i), fill)
	}
	return nil
}

// written tells that every block has what was written last.
func (s *succession) written(h staleHost, at *wire.Host, want byte) {
	s.t.Helper()
	time.Sleep(200 * time.Millisecond) // for what comes late
	for i := range blocks {
		h.read(fmt.Sprint("block ", i), at, s.lba(i), want)
	}
}

// stopped has the chunkservers stand still while f runs.
func (s *succession) stopped(f func(), roles ...string) {
	s.t.Helper()
	goOn := func() {
		for _, r := range roles {
			_ = s.cl.Signal(r, syscall.SIGCONT) // again at the end: that does no harm
		}
	}
	s.t.Cleanup(goOn)
	for _, r := range roles {
		e2e.Must(s.t, s.cl.Signal(r, syscall.SIGSTOP))
	}
	f()
	goOn()
}

// logout: nothing is stopped, and the second host writes as soon as the first one has the answer to its logout.
func (s *succession) logout() {
	first, second := s.host("logs-out"), s.host("comes-next")
	b := second.login(1, 1)
	for i := range blocks {
		second.write(b, s.lba(i), 2)
	}
	for trial := range 12 {
		a := first.login(0, 1)
		first.write(a, s.lba(0), 1) // its path is there: the next writes go out at once
		s.start(a, 0xA0+byte(trial))
		e2e.Must(s.t, a.Request(wire.Logout(wire.LogoutSession, a.NextITT(), a.CID)))
		s.await(a, wire.OpLogoutRsp)
		e2e.Must(s.t, s.finish(second, b, 0xB0+byte(trial), s.start(b, 0xB0+byte(trial))))
		s.written(second, b, 0xB0+byte(trial))
	}
}

// abort: the writes are on their way to a chunkserver that stands still when they are aborted.
func (s *succession) abort() {
	first, second := s.host("aborts"), s.host("writes-on")
	a := first.login(0, 1)
	b := second.login(1, 1)
	for i := range blocks {
		first.write(a, s.lba(i), 1)
		second.write(b, s.lba(i), 2)
	}
	var tags []uint32
	s.stopped(func() {
		resume := time.AfterFunc(700*time.Millisecond, func() { _ = s.cl.Signal("chunkserver-1", syscall.SIGCONT) })
		defer resume.Stop()
		s.start(a, 0xA1)
		time.Sleep(100 * time.Millisecond)
		const abortTaskSet = 2
		e2e.Must(s.t, a.Request(wire.TMF(abortTaskSet, a.NextITT(), a.LUN, 0xffffffff, 0)))
		s.await(a, wire.OpTMFRsp)
		tags = s.start(b, 0xB1)
		time.Sleep(200 * time.Millisecond)
	}, "chunkserver-1")
	e2e.Must(s.t, s.finish(second, b, 0xB1, tags))
	s.written(second, b, 0xB1)
}

// switchedOff: the first host goes silent while there is no quorum, and the second one takes over before there is one again.
func (s *succession) switchedOff() {
	first, second := s.host("is-off"), s.host("takes-over")
	a := first.login(0, 1)
	b := second.login(1, 1)
	first.write(a, s.lba(0), 1)
	second.read("before", b, s.lba(0), 1)
	var tags []uint32
	s.stopped(func() {
		s.start(a, 0xA2)
		time.Sleep(4100 * time.Millisecond)
		tags = s.start(b, 0xB2)
		time.Sleep(time.Second)
	}, "chunkserver-2", "chunkserver-3")
	e2e.Must(s.t, s.finish(second, b, 0xB2, tags))
	s.written(second, b, 0xB2)
	time.Sleep(2 * time.Second) // the first gateway still has the session of the first host, and its writes
	s.written(second, b, 0xB2)
	a.Close()
}

// returned: a host has used both gateways and the first one again. Its writes are stuck there, its link to it fails, and it goes on at the
// second one, under an epoch that not every copyset knows to be over.
func (s *succession) returned() {
	h := s.host("returns")
	one, two := h.login(0, 1), h.login(1, 1)
	for i := range blocks {
		h.write(one, s.lba(i), 1)
		h.write(two, s.lba(i), 2)
	}
	h.write(one, s.lba(0), 3)
	var tags []uint32
	var started time.Time
	s.stopped(func() {
		s.start(one, 0xA3)
		time.Sleep(300 * time.Millisecond)
		started = time.Now()
		tags = s.start(two, 0xB3)
		time.Sleep(2 * time.Second)
	}, "chunkserver-2", "chunkserver-3")
	err := s.finish(h, two, 0xB3, tags)
	// On a busy machine, the writes can take so long that the gateway sends the host to its other paths.
	const earliestEviction = 2250 * time.Millisecond
	if errors.Is(err, wire.ErrHungUp) && time.Since(started) >= earliestEviction {
		s.t.Log("the host was sent away, and repeats its writes")
		two = h.login(1, 1)
		err = s.finish(h, two, 0xB3, s.start(two, 0xB3))
	}
	e2e.Must(s.t, err)
	s.written(h, two, 0xB3)
	one.Close()
	s.written(h, two, 0xB3)
}

// swap is COMPARE AND WRITE of one logical block.
func (s *succession) swap(h *wire.Host, lba uint16, compare, write []byte) error {
	s.t.Helper()
	e2e.Must(s.t, h.Ready())
	r, err := h.Do(swapCDB(lba), 0, slices.Concat(compare, write))
	e2e.Must(s.t, err)
	return r.Err()
}

func swapCDB(lba uint16) []byte {
	cdb := make([]byte, 16)
	cdb[0], cdb[13] = 0x89, 1
	binary.BigEndian.PutUint16(cdb[8:], lba)
	return cdb
}

// miscompared tells whether err is a MISCOMPARE.
func miscompared(err error) bool {
	var status *wire.StatusError
	return errors.As(err, &status) && status.Sense.Key == 0x0e
}

// lock: a host locks and crashes, another one breaks the lock and takes it, and the first one comes back through the other gateway.
func (s *succession) lock() {
	const lba = 9000
	free := make([]byte, 512)
	held := bytes.Repeat([]byte{0x10}, 512)
	first, second := s.host("locks"), s.host("breaks")
	a := first.login(0, 1)
	b := second.login(0, 1)
	e2e.Must(s.t, s.swap(a, lba, free, held))
	a.Close()
	e2e.Must(s.t, s.swap(b, lba, held, free))
	e2e.Must(s.t, s.swap(b, lba, free, held))
	if err := s.swap(first.login(1, 1), lba, free, held); !miscompared(err) {
		s.t.Errorf("two hosts hold the lock: %v", err)
	}
}

// lockAnswerLost: the connection of a COMPARE AND WRITE fails before its answer is acknowledged. It took effect, and its host repeats it, at the same
// gateway or at the other one. Nothing has changed the block since, so the repetition is GOOD, once.
func (s *succession) lockAnswerLost() {
	for portal, lba := range []uint16{9100, 9200} {
		free := make([]byte, 512)
		held := bytes.Repeat([]byte{0x20}, 512)
		h := s.host(fmt.Sprint("repeats-", portal))
		a := h.login(0, 1)
		h.read("before", a, uint32(lba), 0)
		// The host sends nothing that acknowledges the response, so the target cannot tell it from a lost one.
		e2e.Must(s.t, s.swap(a, lba, free, held))
		a.Close()
		again := h.login(portal, 1)
		e2e.Must(s.t, s.swap(again, lba, free, held))
		if err := s.swap(again, lba, free, held); !miscompared(err) {
			s.t.Errorf("gateway %d: a second user of the host holds the lock too: %v", portal+1, err)
		}
	}
}
