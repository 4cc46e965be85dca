package throttle

import (
	"math"
	"math/rand/v2"
	"slices"
	"time"
)

// load is a stream of requests that arrive at random.
type load struct {
	// rate is in requests per second. Each occupies the disk for service on average, and spends up to elsewhere in
	// other places.
	rate               float64
	service, elsewhere time.Duration
	class              Class
}

// model is a disk that serves hosts and transfers in order of arrival, in simulated time. Each chunkserver on it runs two
// transfers and sees every request. As in a cluster, it learns a latency only with the next request.
type model struct {
	rng *rand.Rand
	// now and busy, the end of the disk's queue, count from the start.
	now, busy time.Duration
	// step is the disk's time for a step of 1 MiB, and most that step's time at the minimum rate.
	step, most time.Duration
	servers    []*Controller
	transfers  []*modelTransfer
	unreported []request
}

type modelTransfer struct {
	Transfer
	server *Controller
	// next is when the step begins or, if running is set, ends.
	next, began time.Duration
	running     bool
	// size is that of the step, in MiB.
	size float64
}

type request struct {
	began, took time.Duration
	class       Class
}

// epoch is not at the start of a hold.
var epoch = time.Unix(1_800_000_001, 234_567_890)

func newModel(seed uint64, step time.Duration, servers int) *model {
	m := &model{rng: rand.New(rand.NewPCG(seed, 1)), step: step, most: time.Second / 4}
	for range servers {
		m.servers = append(m.servers, &Controller{})
	}
	return m
}

// rebuild starts the transfers.
func (m *model) rebuild() {
	for _, c := range m.servers {
		m.transfers = append(m.transfers, &modelTransfer{server: c, next: m.now, size: 1}, &modelTransfer{server: c, next: m.now, size: 1})
	}
}

// outcome describes a period. share is the transfers' share of the disk's time, and rate theirs in MiB/s.
type outcome struct {
	p50, p99    time.Duration
	share, rate float64
}

// run simulates a period.
func (m *model) run(period time.Duration, l load) outcome {
	var all []time.Duration
	moved := 0.0
	end := m.now + period
	for arrival := m.arrival(l); m.now < end; {
		var first *modelTransfer
		m.now = min(arrival, end)
		for _, t := range m.transfers {
			if t.next < m.now {
				first = t
				m.now = t.next
			}
		}
		switch {
		case first != nil && first.running:
			moved += first.size
			pause, short := first.server.Pause(&first.Transfer, epoch.Add(m.now), m.now-first.began, time.Duration(first.size*float64(m.most)))
			first.running = false
			first.next = m.now + pause
			first.size = 1
			if short {
				first.size = 0.25
			}
		case first != nil:
			first.running, first.began, first.next = true, m.now, m.serve(time.Duration(first.size*float64(m.step)))
		case m.now == arrival:
			all = append(all, m.request(l))
			arrival = m.arrival(l)
		}
	}
	o := outcome{share: moved * float64(m.step) / float64(period), rate: moved / period.Seconds()}
	slices.Sort(all)
	if len(all) > 0 {
		o.p50, o.p99 = all[len(all)/2], all[len(all)*99/100]
	}
	return o
}

func (m *model) arrival(l load) time.Duration {
	if l.rate == 0 {
		return math.MaxInt64
	}
	return m.now + time.Duration(m.rng.ExpFloat64()/l.rate*float64(time.Second))
}

// serve queues work and returns when it ends.
func (m *model) serve(d time.Duration) time.Duration {
	m.busy = max(m.busy, m.now) + d
	return m.busy
}

// request reports the requests that have ended, and serves a new one.
func (m *model) request(l load) time.Duration {
	m.unreported = slices.DeleteFunc(m.unreported, func(r request) bool {
		if r.began+r.took > m.now {
			return false
		}
		for _, c := range m.servers {
			c.Observe(epoch.Add(m.now), r.class, epoch.Add(r.began), r.took)
		}
		return true
	})
	took := m.serve(time.Duration((0.5+m.rng.Float64())*float64(l.service))) - m.now + time.Duration((1+m.rng.Float64())/2*float64(l.elsewhere))
	m.unreported = append(m.unreported, request{m.now, took, l.class})
	return took
}
