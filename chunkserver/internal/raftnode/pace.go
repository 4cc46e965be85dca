package raftnode

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/sideload"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A commit needs only a majority, so nothing in raft keeps hosts from writing faster than another member receives. The
// leaders of a disk therefore share one pace for each chunkserver.
//
// Invariant: while a chunkserver takes missed entries and is far behind, hosts complete one byte of writes in its
// copysets for each takenPerWritten bytes that it acknowledges. So its backlog shrinks, whatever the hosts do.
//
// Only the reply to a write waits. The write is committed by then, so a wrong decision costs time, never data.

const (
	// takenPerWritten is the ratio of the invariant.
	takenPerWritten = 2
	// rateMemory is the time constant of the rates. A chunkserver that takes nothing for so long limits nothing.
	rateMemory = 2 * time.Second
	// A chunkserver is far behind once it needs farBehind for its backlog, and until it needs nearBehind. A backlog that
	// is younger than burstMax does not count at first, because the rates are not known yet when hosts begin to write.
	farBehind, nearBehind, burstMax = time.Second, 250 * time.Millisecond, 500 * time.Millisecond
	// outpacedMax bounds the slowdown where two other replicas have the writes. A chunkserver limits nothing while hosts
	// could write so many times as fast as it takes.
	outpacedMax = 6
	// To find that out, hosts are not limited for the first probeLength of each probeEvery. That follows the wall clock,
	// because a host also waits for the leaders of other disks.
	probeEvery, probeLength = 20 * time.Second, 500 * time.Millisecond
)

// rate is a moving average, in bytes per second.
type rate float64

// add takes the bytes of an interval.
func (r *rate) add(bytes int64, interval time.Duration) {
	kept := math.Exp(-float64(interval) / float64(rateMemory))
	*r = rate(kept*float64(*r) + (1-kept)*float64(bytes)/interval.Seconds())
}

// during returns the bytes of a time at this rate.
func (r *rate) during(d time.Duration) int64 { return int64(float64(*r) * d.Seconds()) }

// lagChange is what has happened to one member since the last tick of its leader, in bytes.
type lagChange struct {
	// taken is what the member has received, and written what was committed.
	taken, written int64
	// earned is the part of taken that allows further writes, and caughtUp the part of that which was in its backlog.
	earned, caughtUp int64
	// backlog is the growth of its backlog. It may be negative.
	backlog int64
}

// writer stands for the large writes of a volume, or for its small ones, which should not wait behind those.
type writer struct {
	volume layout.VolumeID
	large  bool
}

// account counts the bytes of a writer, and those that the chunkserver has allowed. The pace's lock guards it.
type account struct {
	writer writer
	// opened is the number of accounts before it.
	opened           int
	written, allowed int64
}

func (a *account) debt() int64 { return a.written - a.allowed }

// turn is a write's place in its account.
type turn struct {
	pace    *pace
	account *account
	at      int64
}

// pace limits the hosts' writes for one chunkserver. It is safe for concurrent use.
type pace struct {
	tick time.Duration
	// wall is Config.Wall.
	wall func() time.Duration
	// message is the size of a full MsgApp. Backlogs of about that size are normal, however slow the chunkserver is.
	message int64

	mu struct {
		sync.Mutex
		// backlog is the sum of the committed entries that the chunkserver lacks, in bytes.
		backlog int64
		// recent has the changes since settled. delayed is set if a reply has waited since then.
		recent  lagChange
		delayed bool
		settled time.Duration

		// taken is the chunkserver's rate, and wanted that of the hosts while nothing delays them.
		taken, wanted rate
		// These are the last times at which it took a part of its backlog, was near or behind, and the hosts wanted to write more.
		tookAt, nearAt, behindAt, outrunAt time.Duration
		// probed is how long the current probe has lasted, and probeBytes what hosts have written in it.
		probed     time.Duration
		probeBytes int64

		behind, probing, limits, exempt bool
		// spare is the allowance that no writer has needed yet, in bytes. accounts has the writers that are in debt.
		spare    int64
		accounts map[writer]*account
		opened   int
	}
}

// observe takes a member's change, and reports whether the chunkserver limits the hosts. onlySpare means that the copyset
// has one copy of new writes without it.
func (p *pace) observe(c lagChange, onlySpare bool, now time.Duration) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.backlog += c.backlog
	p.mu.recent.taken += c.taken
	p.mu.recent.written += c.written
	p.mu.recent.earned += c.earned
	p.mu.recent.caughtUp += c.caughtUp
	if now-p.mu.settled >= p.tick {
		p.settleLocked(onlySpare, now)
	}
	return p.mu.limits
}

// settleLocked updates the rates, decides whether hosts are limited, and shares out their allowance.
func (p *pace) settleLocked(onlySpare bool, now time.Duration) {
	m := &p.mu
	recent, delayed, interval := m.recent, m.delayed, now-m.settled
	m.recent, m.delayed, m.settled = lagChange{}, false, now

	m.taken.add(recent.taken, interval)
	if !delayed {
		m.wanted.add(recent.written, interval)
	}
	p.probeLocked(recent.written, interval, onlySpare)
	if delayed || m.wanted > m.taken {
		m.outrunAt = now
	}

	near := m.backlog <= max(p.message/2, m.taken.during(nearBehind))
	if m.behind {
		m.behindAt = now
	}
	if near || interval > rateMemory { // in the latter case, all its copysets were quiesced
		m.nearAt = now
	}
	if near {
		m.behind = false
	}
	if recent.caughtUp > 0 { // a disk that stalls has shown nothing about its rate
		m.tookAt = now
		burst := now-m.nearAt < burstMax && (m.behindAt == 0 || now-m.behindAt > rateMemory)
		m.behind = m.behind || p.farLocked() && !burst
	}

	takes := now-m.tookAt < rateMemory
	tooSlow := !onlySpare && m.wanted > outpacedMax*m.taken
	m.limits = m.behind && takes && !tooSlow && !m.exempt && !m.probing
	if m.limits {
		p.allowLocked(recent.earned / takenPerWritten)
		return
	}

	for _, a := range m.accounts {
		a.allowed = a.written
	}
	m.accounts, m.spare = nil, 0
}

// probeLocked begins, continues or ends a probe. written is what hosts have written in the last interval.
func (p *pace) probeLocked(written int64, interval time.Duration, onlySpare bool) {
	m := &p.mu
	if m.probing {
		m.probed += interval
		m.probeBytes += written
	}
	m.probing = m.behind && !onlySpare && p.wall()%probeEvery < probeLength
	if !m.probing && m.probed > 0 {
		m.wanted = max(m.wanted, rate(float64(m.probeBytes)/m.probed.Seconds()))
		m.probed, m.probeBytes = 0, 0
	}
}

func (p *pace) farLocked() bool {
	return p.mu.backlog > max(windowMessages*p.message, p.mu.taken.during(farBehind))
}

// allowLocked gives each writer in debt an equal part of an allowance. What one does not need goes to the others.
func (p *pace) allowLocked(bytes int64) {
	debtors := slices.SortedFunc(maps.Values(p.mu.accounts), func(a, b *account) int {
		return cmp.Or(cmp.Compare(a.debt(), b.debt()), cmp.Compare(a.opened, b.opened))
	})
	for i, a := range debtors {
		part := min(a.debt(), bytes/int64(len(debtors)-i))
		a.allowed += part
		bytes -= part
		if a.debt() == 0 {
			delete(p.mu.accounts, a.writer)
		}
	}
	p.mu.spare = min(p.mu.spare+bytes, p.mu.taken.during(rateMemory)/takenPerWritten)
}

// charge counts a write. If its reply has to wait, it returns the write's turn and true.
func (p *pace) charge(volume layout.VolumeID, bytes int64) (t turn, waits bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	covered := min(bytes, p.mu.spare)
	p.mu.spare -= covered
	if !p.mu.limits || covered == bytes {
		return t, false
	}

	w := writer{volume: volume, large: bytes >= sideload.Min}
	a := p.mu.accounts[w]
	if a == nil {
		a = &account{writer: w, opened: p.mu.opened}
		p.mu.opened++
		if p.mu.accounts == nil {
			p.mu.accounts = map[writer]*account{}
		}
		p.mu.accounts[w] = a
	}
	t = turn{pace: p, account: a, at: a.written}
	a.written += bytes - covered
	return t, t.waitsLocked()
}

// waits reports whether the turn has yet to come.
func (t turn) waits() bool {
	t.pace.mu.Lock()
	defer t.pace.mu.Unlock()
	return t.waitsLocked()
}

// forgive cancels the debt before an overdue turn, so that later writes do not wait for it.
func (t turn) forgive() {
	t.pace.mu.Lock()
	defer t.pace.mu.Unlock()
	t.account.allowed = max(t.account.allowed, t.at)
}

// waitsLocked lets each writer owe a quarter of a message, so that one that writes little never waits for a tick.
func (t turn) waitsLocked() bool {
	waits := t.at >= t.account.allowed+t.pace.message/4
	t.pace.mu.delayed = t.pace.mu.delayed || waits
	return waits
}

// outrun reports whether the hosts are limited, or faster than the chunkserver. Throttling its catch-up would not help them.
func (p *pace) outrun() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.settled-p.mu.outrunAt < rateMemory && p.mu.outrunAt != 0
}

func (p *pace) setExempt(exempt bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.exempt = exempt
}
