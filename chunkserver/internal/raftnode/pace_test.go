package raftnode

import (
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	paceTick = 100 * time.Millisecond
	paceMiB  = 1 << 20
)

// pacedHost writes to one volume until a reply waits, up to its rate.
type pacedHost struct {
	volume        layout.VolumeID
	size, perTick int64
	waiting       *turn
	written       int64
}

// paceModel is a leader whose member takes perTick bytes of its backlog in each tick.
type paceModel struct {
	pace
	now              time.Duration
	backlog, counted int64
	perTick          int64
	onlySpare        bool
	hosts            []*pacedHost
	// waits counts the ticks in which a reply has waited.
	waits int
}

func newPaceModel(backlog, memberRate int64, hostRates ...int64) *paceModel {
	m := &paceModel{pace: pace{tick: paceTick, message: paceMiB}, now: time.Hour, backlog: backlog, perTick: memberRate / 10}
	m.wall = func() time.Duration { return m.now + time.Second }
	for i, rate := range hostRates {
		m.hosts = append(m.hosts, &pacedHost{volume: layout.VolumeID(i + 1), size: 64 << 10, perTick: rate / 10})
	}
	return m
}

// run returns the bytes that all hosts have written meanwhile.
func (m *paceModel) run(d time.Duration) (total int64) {
	for range d / paceTick {
		var written int64
		for _, h := range m.hosts {
			written += m.write(h)
		}
		m.now += paceTick
		taken := min(m.backlog, m.perTick)
		m.backlog += written - taken
		m.observe(lagChange{taken: taken, earned: taken, caughtUp: taken, written: written, backlog: m.backlog - m.counted}, m.onlySpare, m.now)
		m.counted = m.backlog
		total += written
	}
	return total
}

func (m *paceModel) write(h *pacedHost) (written int64) {
	if h.waiting != nil && h.waiting.waits() {
		m.waits++
		return 0
	}
	h.waiting = nil
	for written < h.perTick && h.waiting == nil {
		written += h.size
		if t, waits := m.charge(h.volume, h.size); waits {
			h.waiting = &t
			m.waits++
		}
	}
	h.written += written
	return written
}

func TestPaceEndsCatchUp(t *testing.T) {
	const member, backlog = 50 * paceMiB, 3000 * paceMiB
	for _, c := range []struct {
		times     int64
		onlySpare bool
	}{{1, false}, {3, false}, {5, false}, {3, true}, {100, true}} {
		m := newPaceModel(backlog, member, c.times*member)
		m.onlySpare = c.onlySpare
		var written, seconds int64
		for ; m.backlog > member && seconds < 300; seconds++ {
			written += m.run(time.Second)
		}
		if m.backlog > member || written/seconds < member*45/100 {
			t.Errorf("%+v: %d MiB are left after %d s, and the host has had %d MiB/s", c, m.backlog/paceMiB, seconds, written/seconds/paceMiB)
		}
	}
}

func TestPaceKeepsBacklogSmall(t *testing.T) {
	const member = 50 * paceMiB
	m := newPaceModel(0, member, 3*member)
	var written, most int64
	for range 600 {
		written += m.run(paceTick)
		most = max(most, m.backlog)
	}
	if most > 2*member || written/60 < member*9/10 {
		t.Errorf("the backlog has reached %d MiB, and the host has had %d MiB/s", most/paceMiB, written/60/paceMiB)
	}
}

// TestPaceSparesQuietWriters: one has a volume of its own, and one makes small writes to the busy volume.
func TestPaceSparesQuietWriters(t *testing.T) {
	const member, quiet = 50 * paceMiB, 1280 << 10
	m := newPaceModel(3000*paceMiB, member, 3*member, quiet, quiet)
	m.hosts[0].size = 4 * paceMiB
	m.hosts[2].volume, m.hosts[2].size = m.hosts[0].volume, 4096
	m.run(30 * time.Second)
	for _, h := range m.hosts[1:] {
		if h.written < 30*quiet || m.waits == 0 {
			t.Errorf("%+v, and replies have waited %d times", h, m.waits)
		}
	}
}

func TestPaceForgivesOverdueWrites(t *testing.T) {
	m := newPaceModel(3000*paceMiB, paceMiB, 3*paceMiB)
	m.run(5 * time.Second)
	m.charge(9, 100*paceMiB)
	overdue, waits := m.charge(9, 64<<10)
	overdue.forgive()
	if _, next := m.charge(9, 64<<10); !waits || overdue.waits() || next {
		t.Errorf("the overdue write has waited: %v; the next one waits: %v", waits, next)
	}
}

// TestPaceGivesUpOnSickMember: the hosts become fast only when they are limited already.
func TestPaceGivesUpOnSickMember(t *testing.T) {
	const member = 4 * paceMiB
	m := newPaceModel(3000*paceMiB, member, member)
	m.run(10 * time.Second)
	m.hosts[0].perTick *= 100
	m.run(probeEvery)
	m.waits = 0
	m.run(time.Minute)
	if m.waits > 0 {
		t.Errorf("replies have waited %d times", m.waits)
	}
}

func TestPaceIsQuiet(t *testing.T) {
	const member = 100 * paceMiB
	for name, day := range map[string]func(*paceModel){
		"the member keeps up": func(m *paceModel) { m.hosts[0].perTick = m.perTick },
		"the hosts write less than their part": func(m *paceModel) {
			m.backlog = 10000 * paceMiB
			m.hosts[0].perTick = m.perTick / 3
		},
		"a burst": func(m *paceModel) {
			m.hosts[0].perTick = 2 * m.perTick
			m.run(200 * time.Millisecond)
			m.hosts[0].perTick = m.perTick / 10
		},
		"the member stalls": func(m *paceModel) {
			m.hosts[0].perTick = m.perTick / 2
			m.run(10 * time.Second)
			m.perTick = 0
		},
		"the member is exempt": func(m *paceModel) {
			m.setExempt(true)
			m.hosts[0].perTick = 3 * m.perTick
		},
	} {
		m := newPaceModel(0, member, 0)
		day(m)
		m.run(time.Minute)
		if m.waits > 0 {
			t.Errorf("%s: replies have waited %d times", name, m.waits)
		}
	}
}

func TestPaceEndsWithSilence(t *testing.T) {
	const member = 50 * paceMiB
	m := newPaceModel(3000*paceMiB, member, 3*member)
	m.onlySpare = true
	m.run(10 * time.Second)
	m.perTick = 0
	m.run(rateMemory)
	if got := m.run(time.Second); got < 3*member {
		t.Errorf("the host has written %d MiB in a second", got/paceMiB)
	}
}
