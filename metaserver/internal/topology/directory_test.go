package topology_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
)

// tenant is a process of chunkserver 1, or of a copy of its directory.
type tenant struct {
	l       *timeline
	address string
	topology.DirReport
}

// tell sends a heartbeat once the log has come to a position.
func (p *tenant) tell(position uint64) error {
	p.l.t.Helper()
	b := p.l.beat(1)
	b.Address, b.DirReport = p.address, p.DirReport
	b.Position = position
	a, err := p.l.Chunkservers.Heartbeat(p.l.t.Context(), b)
	if a.Copied {
		p.Generation++
	}
	return err
}

// register registers the process.
func (p *tenant) register() error { return p.registerAs(false) }

// registerAs registers it, as the newest one by the word of an administrator or not.
func (p *tenant) registerAs(newest bool) error {
	r := topology.Registration{ID: 1, UUID: [16]byte{1}, Address: p.address, Zone: "a", Capacity: 1 << 40, DirReport: p.DirReport}
	r.Position = r.Origin
	r.Newest = newest
	_, err := p.l.Chunkservers.Register(p.l.t.Context(), r)
	return err
}

// expect checks that an error is a refusal of a kind with a text; 0: there is none.
func expect(t *testing.T, what string, err error, kind apierr.Kind, text string) {
	t.Helper()
	if kind == 0 && err != nil || kind != 0 && (!apierr.Is(err, kind) || !strings.Contains(err.Error(), text)) {
		t.Errorf("%s: %v, want kind %d: %q", what, err, kind, text)
	}
}

// replaced has another metaserver become active.
func (l *timeline) replaced() {
	l.t.Helper()
	l.Topology = must(topology.Open(context.Background(), l.options))(l.t)
}

// TestOlderLog: a directory whose raft log is behind what was told is refused, by the next metaserver too; the newest one is not.
func TestOlderLog(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		l := newTimeline(t)
		l.silent[1] = true
		const at = "127.0.0.1:1"
		first := &tenant{l, at, topology.DirReport{Run: 11, Origin: 100}}
		expect(t, "a start", first.register(), 0, "")
		expect(t, "its heartbeat", first.tell(150), 0, "")
		l.step(time.Second)
		l.replaced()
		expect(t, "the process goes on at the next metaserver", first.tell(150), 0, "")
		expect(t, "and writes", first.tell(170), 0, "")
		expect(t, "its machine was put back while it ran", first.tell(160), apierr.Denied, "older copy")
		l.step(500 * time.Millisecond) // as often as it is stored
		l.replaced()
		expect(t, "a copy", (&tenant{l, at, topology.DirReport{Run: 12, Origin: 169}}).register(), apierr.Denied, "older copy")
		expect(t, "a copy that has written since", (&tenant{l, at, topology.DirReport{Run: 13, Origin: 169}}).tell(1<<40), apierr.Denied, "older copy")
		expect(t, "a log that is gone", (&tenant{l, at, topology.DirReport{Run: 14}}).register(), apierr.Denied, "older copy")
		next := &tenant{l, at, topology.DirReport{Run: 15, Origin: 170}}
		expect(t, "the newest one, without a registration", next.tell(170), 0, "")
		expect(t, "what the process before had on its way", first.tell(170), apierr.Denied, "older copy")
		expect(t, "the newest one goes on", next.tell(180), 0, "")
		expect(t, "a report without positions", (&tenant{l, at, topology.DirReport{}}).tell(0), 0, "")
		expect(t, "a later one again", (&tenant{l, at, topology.DirReport{Run: 16, Origin: 180}}).register(), 0, "")
	})
}

// TestCopyBesideTheOriginal: of two processes that have the same directory, at two places, the one that ran goes on.
func TestCopyBesideTheOriginal(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		what          string
		run           uint64 // of the original; 0: neither it nor the copy reports one
		address, from string // of the copy
		young         bool   // the metaserver has just become active, and hears of the copy first
	}{
		{"another port", 11, "127.0.0.1:2", "10.0.0.1", false},
		{"another machine that tells the address of the first", 11, "127.0.0.1:1", "10.0.0.2", false},
		{"another metaserver hears of the copy first", 11, "127.0.0.1:1", "10.0.0.2", true},
		{"no run is reported", 0, "127.0.0.1:2", "10.0.0.1", true},
	} {
		t.Run(c.what, func(t *testing.T) {
			t.Parallel()
			simnet.Test(t, func(t *testing.T) {
				l := newTimeline(t)
				l.silent[1] = true
				original := &tenant{l, "127.0.0.1:1", topology.DirReport{Run: c.run, Generation: 3, From: "10.0.0.1"}}
				expect(t, "the original", original.register(), 0, "")
				expect(t, "the original", original.tell(0), 0, "")
				l.step(time.Second)
				if c.young {
					l.replaced()
				}
				copied := &tenant{l, c.address, original.DirReport}
				copied.From = c.from
				if copied.Run != 0 {
					copied.Run++
				}
				expect(t, "the copy", copied.tell(0), apierr.Precondition, "claims to be the same one")
				expect(t, "what the original had on its way", original.tell(0), 0, "")
				expect(t, "the copy", copied.tell(0), apierr.Precondition, "claims to be the same one")
				for range 2 {
					l.step(time.Second)
					expect(t, "the original", original.tell(0), 0, "")
				}
				expect(t, "the copy", copied.register(), apierr.Denied, "start it with an empty directory")
				expect(t, "the original", original.tell(0), 0, "")
				if original.Generation != 4 {
					t.Errorf("the original's generation is %d: the copy may come back when it is down", original.Generation)
				}
				expect(t, "the original", original.tell(0), 0, "")
				l.step(10 * time.Second)
				expect(t, "the copy when the original is down", copied.register(), apierr.Denied, "older copy")
			})
		})
	}
}

// TestMovedDirectory: a directory that was moved is taken at its new place when the process at the old one is down.
func TestMovedDirectory(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		l := newTimeline(t)
		l.silent[1] = true
		old := &tenant{l, "127.0.0.1:1", topology.DirReport{Run: 11}}
		expect(t, "the old place", old.tell(0), 0, "")
		moved := &tenant{l, "127.0.0.1:9", topology.DirReport{Run: 12}}
		expect(t, "the new one, too early", moved.register(), apierr.Precondition, "was up at 127.0.0.1:1 a moment ago")
		l.step(6 * time.Second)
		expect(t, "the new one", moved.register(), 0, "")
		expect(t, "the new one", moved.tell(50), 0, "")
		expect(t, "the old place again", old.tell(0), apierr.Denied, "older copy")
		if a := l.Chunkservers.Addresses()[1]; a != moved.address {
			t.Errorf("others are told %s", a)
		}
	})
}

// TestNewestByWord: an older copy is taken when an administrator says that there is nothing newer, and counts from then on.
func TestNewestByWord(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		l := newTimeline(t)
		l.silent[1] = true
		const at = "127.0.0.1:1"
		lost := &tenant{l, at, topology.DirReport{Run: 11, Origin: 100, Generation: 5}}
		expect(t, "before the disk lost something", lost.tell(150), 0, "")
		older := &tenant{l, at, topology.DirReport{Run: 12, Origin: 120, Generation: 4}}
		expect(t, "after", older.register(), apierr.Denied, "create the file NEWEST")
		expect(t, "by an administrator's word", older.registerAs(true), 0, "")
		expect(t, "its heartbeat", older.tell(130), 0, "")
		l.step(time.Second)
		l.replaced()
		expect(t, "at the next metaserver", older.tell(131), 0, "")
		expect(t, "a copy of it", (&tenant{l, at, topology.DirReport{Run: 13, Origin: 129}}).register(), apierr.Denied, "older copy")
	})
}

// TestOvertakenHeartbeat: a heartbeat of the previous process, which is applied late, does not make the running process a copy.
func TestOvertakenHeartbeat(t *testing.T) {
	t.Parallel()
	var d topology.DataDir
	running := &topology.DirReport{Run: 12, Origin: 100, Position: 150}
	now := time.Now()
	d.Observe(running, now)
	d.Observe(&topology.DirReport{Run: 11, Origin: 50, Position: 100}, now)
	if err := d.CheckClaim(topology.DirClaim{DirReport: running, Now: now}); err != nil {
		t.Error(err)
	}
}
