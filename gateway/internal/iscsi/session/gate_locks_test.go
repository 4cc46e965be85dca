package session

import (
	"slices"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
	"github.com/ashlar-storage/ashlar/gateway/internal/throttle"
)

// lockWaitMax is the most that a limit may delay a lock command or a lease write. It leaves a second of the promised
// five for the execution.
const lockWaitMax = 4 * time.Second

// place is where a host queues a lock command or a lease write.
type place int

const (
	first       place = iota // before its other commands
	firstInTurn              // ... but it counts against the host's queue depth
	last                     // behind a full queue
)

// lockCase is a load on a volume at the lowest limit.
type lockCase struct {
	hosts, luns, depth, size int
	place                    place
	// share is this gateway's part of the limit, or 0 for all of it.
	share float64
	// before is the limit until the queues are deep. With it, the hosts first send small commands.
	before *throttle.Limit
	// beyond is the highest rate of the load in commands per second, where that has to exceed the limit.
	beyond float64
}

// start returns the hosts of c under their load.
func (c lockCase) start(t *testing.T) *limitRig {
	r := newLimitRig(t)
	if c.before != nil {
		r.limiter.SetLimit(*c.before, 1)
	}
	for range c.hosts {
		h := r.host(c.luns)
		for i := 0; c.before != nil && i < 60; i++ {
			h.command(readOf(blockSize), nil)
		}
		h.keep(c.depth, costing(c.size))
	}
	if c.before != nil && c.before.PerSecond != (throttle.Cost{}) {
		r.run(time.Second)
	}
	r.limiter.SetLimit(lowestLimit, 1)
	if c.share != 0 {
		r.limiter.SetShare(throttle.Commands, throttle.Share{Fraction: c.share})
		r.limiter.SetShare(throttle.Bytes, throttle.Share{Fraction: c.share})
	}
	return r
}

// rate returns the commands per second that the limit allows the load.
func (c lockCase) rate() float64 {
	rate := min(100, 10*mib/float64(c.size))
	if c.share != 0 {
		return rate * c.share
	}
	return rate
}

// lock has h send a command beside its load, and returns the time until its status.
func (h *host) lock(c pdu.SCSICommand, data []byte, at place) time.Duration {
	began := h.r.clock.Now()
	depth, load := h.depth, h.load
	ahead := 0
	if at == last {
		ahead = depth - len(h.sent)
	}
	if at != firstInTurn {
		h.depth++
	}
	itt := pdu.ITT(pdu.ReservedTag)
	h.load = func() {
		if ahead > 0 {
			ahead--
			load()
			return
		}
		h.depth = depth
		h.load = load
		itt = h.command(c, data)
	}
	h.serve()
	for (itt.IsReserved() || h.waits(itt)) && h.r.clock.Now()-began < time.Minute {
		h.r.run(limitStep)
	}
	return h.r.clock.Now() - began
}

// locks has the first and the last host send lock commands and lease writes for about d. It returns the longest wait,
// and their number.
func (r *limitRig) locks(d time.Duration, at place) (longest time.Duration, n int) {
	for end := r.clock.Now() + d; r.clock.Now() < end; n++ {
		h := r.hosts[n/2%2*(len(r.hosts)-1)]
		c := writeOf(blockSize)
		data := make([]byte, blockSize)
		if n%2 == 1 {
			c = pdu.SCSICommand{CDB: [16]byte{0x89, 13: 1}}
			data = make([]byte, 2*blockSize)
		}
		r.run(time.Duration(1+n%7) * 11 * limitStep)
		longest = max(longest, h.lock(c, data, at))
	}
	return longest, n
}

// TestLocksUnderLimit: lock commands and lease writes from the sessions of the load complete in time, from the moment
// that the limit applies. The load gets the limit and no more, and none of it starves.
func TestLocksUnderLimit(t *testing.T) {
	none := &throttle.Limit{}
	higher := &throttle.Limit{PerSecond: throttle.Cost{5000, 500 * mib}}
	for name, c := range map[string]lockCase{
		"a window opened by small commands": {hosts: 2, luns: 1, depth: 128, size: mib, before: &lowestLimit},
		"many sessions":                     {hosts: 16, luns: 1, depth: 32, size: mib},
		"more sessions":                     {hosts: 32, luns: 1, depth: 32, size: mib},
		"one of four gateways":              {hosts: 8, luns: 1, depth: 32, size: mib, share: 0.25},
		"the lowest share":                  {hosts: 3, luns: 1, depth: 32, size: mib, share: 0.1},
		"small load":                        {hosts: 32, luns: 1, depth: 128, size: 4096},
		"large load at the IOPS limit":      {hosts: 16, luns: 1, depth: 128, size: 96 << 10},
		"huge commands":                     {hosts: 2, luns: 1, depth: 32, size: 16 * mib},
		"a new limit":                       {hosts: 16, luns: 1, depth: 128, size: mib, before: none},
		"a new limit on small load":         {hosts: 16, luns: 1, depth: 128, size: 4096, before: none},
		"a lowered limit":                   {hosts: 16, luns: 1, depth: 128, size: mib, before: higher},
		"a lowered limit, full hosts":       {hosts: 24, luns: 1, depth: 2, size: mib, before: higher, place: firstInTurn},
		"several LUNs":                      {hosts: 4, luns: 2, depth: 32, size: mib},
		"several LUNs, small load":          {hosts: 8, luns: 2, depth: 32, size: 4096},
		"behind the host's queue":           {hosts: 4, luns: 1, depth: 32, size: mib, place: last},

		"too many sessions":             {hosts: 48, luns: 1, depth: 32, size: mib, beyond: 48.0 / 4},
		"several LUNs, too much":        {hosts: 8, luns: 2, depth: 32, size: mib, place: last, beyond: 8 * 32.0 / 14},
		"several LUNs, too much, small": {hosts: 16, luns: 2, depth: 32, size: 4096, place: last, beyond: 16 * 32.0 / 3},
		"several LUNs, a full window":   {hosts: 2, luns: 2, depth: 400, size: 16 * mib, beyond: 2 * 400.0 / 14},
		"several LUNs, full hosts":      {hosts: 4, luns: 2, depth: 32, size: 16 * mib, place: firstInTurn, beyond: 4 * 32.0 / 14},
	} {
		t.Run(name, func(t *testing.T) {
			r := c.start(t)
			early, _ := r.locks(90*time.Second, c.place) // the hosts use up the windows that they were promised
			for _, h := range r.hosts {
				h.ended = nil
			}
			began := r.clock.Now()
			late, locks := r.locks(time.Minute, c.place)
			if max(early, late) > lockWaitMax {
				t.Errorf("a lock or lease waited for %v at first, and for %v later", early, late)
			}
			var counts []int
			total := -locks
			for _, h := range r.hosts {
				counts = append(counts, len(h.ended))
				total += len(h.ended)
				if h.longest > throttle.WaitMax {
					t.Errorf("a command waited for %v", h.longest)
				}
			}
			rate := float64(total) / (r.clock.Now() - began).Seconds()
			t.Logf(name+": longest wait %v at first, %v later; %.2f commands per second of %.2f", early, late, rate, c.rate())
			if rate > 1.05*max(c.rate(), c.beyond) || rate < 0.8*c.rate() || slices.Min(counts) < total/c.hosts/2 {
				t.Errorf("%.2f commands per second at a limit of %.2f, by host %v", rate, c.rate(), counts)
			}
		})
	}
}

// TestLocksInARow: the slot that a lock command has used is there for the next one.
func TestLocksInARow(t *testing.T) {
	r := lockCase{hosts: 8, luns: 1, depth: 128, size: mib, before: &throttle.Limit{}}.start(t)
	h := r.hosts[0]
	r.run(time.Second)
	h.depth = 0
	for i := 0; !h.open() && i < int(lockWaitMax/limitStep); i++ {
		r.run(limitStep)
	}
	for i := range 5 {
		if !h.open() || h.waits(h.command(pdu.SCSICommand{}, nil)) {
			t.Fatalf("command %d waits", i)
		}
	}
}

// TestLocksAcrossHandover: a handover does not restart the wait for the window.
func TestLocksAcrossHandover(t *testing.T) {
	r := lockCase{hosts: 8, luns: 1, depth: 128, size: mib, before: &throttle.Limit{}}.start(t)
	h := r.hosts[0]
	r.run(3 * time.Second)
	h.handOver()
	if took := h.lock(writeOf(blockSize), make([]byte, blockSize), first); took > lockWaitMax-5*time.Second/2 {
		t.Errorf("a lease write waited for %v more", took)
	}
}

// TestSmallBesideLarge: neither the small nor the large commands of a session starve the others.
func TestSmallBesideLarge(t *testing.T) {
	r := newLimitRig(t)
	r.limiter.SetLimit(throttle.Limit{PerSecond: throttle.Cost{throttle.Bytes: 10 * mib}}, 1)
	h := r.host(1)
	done := map[int]int{}
	sizes := map[pdu.ITT]int{}
	h.depth = 64
	h.load = func() { // replaces the oldest command that has ended
		size := []int{64 << 10, mib}[len(sizes)%2]
		if len(sizes) >= h.depth {
			size = sizes[h.ended[0]]
			h.ended = h.ended[1:]
			done[size] += size
		}
		sizes[h.command(costing(size), nil)] = size
	}
	r.run(time.Minute)
	for _, size := range []int{64 << 10, mib} {
		if got := done[size] / mib; got < 280 || got > 330 {
			t.Errorf("commands of %d bytes got %d of 600 MiB", size, got)
		}
	}
	if n := r.limiter.Status().Overruns; n != 0 {
		t.Errorf("%d overruns", n)
	}
}
