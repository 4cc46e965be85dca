package scenario

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

const (
	// hostOutagePauseMax limits a host's pause if only its own path is affected. TCP's retransmission comes after 3.3 s, and
	// a command may need a ping before and after it.
	hostOutagePauseMax = 4600 * time.Millisecond
	// clusterOutagePauseMax also has room for an election, which takes up to 2 s.
	clusterOutagePauseMax = hostOutagePauseMax + 2*time.Second
	// loginAgainTakes is what a host adds to the pause if its own ping times out.
	loginAgainTakes = 2 * time.Second
)

// outageLengths lie on both sides of TCP's retransmissions after 0.8 and 1.7 s.
var outageLengths = []time.Duration{
	3 * time.Second, 500 * time.Millisecond, 2300 * time.Millisecond, time.Second, 1800 * time.Millisecond, 2900 * time.Millisecond,
}

// busyRack is three machines whose gateways each serve busy hosts with different timers.
type busyRack struct {
	*rack
	hosts []*busyHost
}

// busyHost is a multipath host with a port and a volume of its own.
type busyHost struct {
	*testcluster.Multipath
	name      string
	node      *simnet.Node
	login     initiator.Config
	preferred *testcluster.Gateway
	writers   []*chunkWriter
}

func newBusyRack(t *testing.T) *busyRack {
	r := &busyRack{rack: newRack(t, threeDisks, "metaservers=3 gateways=3")}
	for _, m := range r.Machines {
		m.Supervise()
	}
	for n, timers := range []testcluster.HostTimers{testcluster.AttachedLinux, testcluster.DefaultLinux, testcluster.Windows} {
		h := &busyHost{name: fmt.Sprint("host-", n+1), node: r.NewHostNode(), preferred: r.Gateways[n]}
		h.node.Port().SetRate(10 * simnet.Mbit)
		h.login = r.bindPreferring(h.name, n)
		time.Sleep(time.Second) // for the exports
		h.Multipath = r.NewMultipathWith(h.node, timers, h.login)
		for chunk := range writersPerHost {
			lba := uint64(chunk * writerChunk / 512)
			h.writers = append(h.writers, &chunkWriter{t: t, name: h.name, host: h.Multipath, pauseMax: time.Minute, lba: lba})
		}
		r.hosts = append(r.hosts, h)
	}
	time.Sleep(testcluster.PathReturnMax)
	r.healthy()
	return r
}

// withstands checks that an event does no harm. Its start is shifted by phase against the timers of the daemons.
func (r *busyRack) withstands(name string, phase, pauseMax time.Duration, event func()) {
	ctx, stop := context.WithCancel(r.t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	for _, h := range r.hosts {
		for n, w := range h.writers {
			w.longest = 0
			running.Go(func() { w.run(ctx, time.Duration(n)*time.Second/writersPerHost) })
		}
	}
	time.Sleep(phase + 700*time.Millisecond)
	streaming, endStreams := context.WithCancel(ctx)
	for _, h := range r.hosts {
		running.Go(func() { h.stream(streaming, (*initiator.Session).Read) })
		running.Go(func() { h.stream(streaming, (*initiator.Session).Write) })
	}
	time.Sleep(300 * time.Millisecond)
	event()
	endStreams()
	for i := range 10 {
		for _, h := range r.hosts {
			if i%3 == 0 {
				running.Go(func() { r.logsIn(name, h, byte(i)) })
			}
			if g := h.Gateway(); g != h.preferred {
				r.t.Errorf("%s: %s has moved to %s", name, h.name, g.Name)
			}
		}
		time.Sleep(time.Second)
	}
	stop()
	running.Wait()

	var pauses []string
	for _, h := range r.hosts {
		losses := h.TakeLosses()
		longest := slices.MaxFunc(h.writers, func(a, b *chunkWriter) int { return int(a.longest - b.longest) }).longest
		pauses = append(pauses, fmt.Sprintf("%.1f s (%d timeouts)", longest.Seconds(), losses.Timeouts))
		if losses.Resets+losses.Refusals > 0 || longest > pauseMax+time.Duration(min(losses.Timeouts, 1))*loginAgainTakes {
			r.t.Errorf("%s: %s has paused for %v, with %+v", name, h.name, longest, losses)
		}
	}
	r.t.Logf("%s: the hosts have paused for %v", name, pauses)
	if s := r.status(); len(s.GetAlarms())+len(s.GetIncidents()) > 0 {
		r.t.Errorf("%s: the problems are %q", name, s.GetProblems())
	}
}

// stream keeps data in flight on the host's path.
func (h *busyHost) stream(ctx context.Context, move func(*initiator.Session, context.Context, uint64, int, []byte) error) {
	w := chunkWriter{t: h.writers[0].t, name: h.name, host: h.Multipath, pauseMax: time.Minute, lba: writersPerHost * writerChunk / 512}
	data := make([]byte, 2*writerChunk)
	for ctx.Err() == nil && w.do(move, data) {
	}
}

// logsIn checks that a host can open another session at its gateway.
func (r *busyRack) logsIn(event string, h *busyHost, session byte) {
	login := h.login
	login.ISID = [6]byte{0x80, 5: session}
	login.Portal = h.preferred.Address
	s, err := initiator.Dial(h.node.Context(r.t.Context()), login)
	if err != nil {
		r.t.Errorf("%s: a login of %s: %v", event, h.name, err)
		return
	}
	s.Close()
}

func (r *busyRack) hostPorts() (ports []*simnet.Port) {
	for _, h := range r.hosts {
		ports = append(ports, h.node.Port())
	}
	return ports
}

func (r *busyRack) pauseHosts(lasts time.Duration) {
	var paused sync.WaitGroup
	for _, h := range r.hosts {
		paused.Go(func() { testcluster.Pause(lasts, h.node) })
	}
	paused.Wait()
}

// TestShortOutages: ports that are down for up to 3 s, and processes that pause as long, cost hosts only a short pause. No
// host is reset, refused or moved, and no alarm stays.
func TestShortOutages(t *testing.T) {
	for _, c := range []struct {
		name     string
		pauseMax time.Duration
		event    func(r *busyRack, turn int, lasts time.Duration)
	}{
		{"hosts' ports", hostOutagePauseMax, func(r *busyRack, _ int, d time.Duration) { testcluster.Outage(d, r.hostPorts()...) }},
		{"one machine's port", clusterOutagePauseMax, func(r *busyRack, i int, d time.Duration) { testcluster.Outage(d, r.Ports()[i%3]) }},
		{"all machines' ports", clusterOutagePauseMax, func(r *busyRack, _ int, d time.Duration) { testcluster.Outage(d, r.Ports()...) }},
		{"all ports", clusterOutagePauseMax, func(r *busyRack, _ int, d time.Duration) {
			testcluster.Outage(d, slices.Concat(r.Ports(), r.hostPorts())...)
		}},
		{"between the machines", clusterOutagePauseMax, func(r *busyRack, _ int, d time.Duration) {
			for _, m := range r.Machines {
				m.Impair(simnet.Down)
			}
			time.Sleep(d)
			r.Heal()
		}},
		{"paused hosts", hostOutagePauseMax, func(r *busyRack, _ int, d time.Duration) { r.pauseHosts(d) }},
		{"paused gateway", hostOutagePauseMax, func(r *busyRack, i int, d time.Duration) { testcluster.Pause(d, r.Gateways[i%3].Node) }},
	} {
		t.Run(c.name, func(t *testing.T) {
			if c.name != "all ports" {
				long(t)
			}
			lengths := outageLengths
			if testing.Short() {
				lengths = lengths[:1]
			}
			mainScenario(t, func(t *testing.T) {
				r := newBusyRack(t)
				for i, lasts := range lengths {
					phase := time.Duration(i) * 170 * time.Millisecond
					r.withstands(fmt.Sprint("for ", lasts), phase, c.pauseMax, func() { c.event(r, i, lasts) })
				}
			})
		})
	}
}

// TestLongerOutages: a host that gives up its connection during an outage is let in again. One that is sent away because it is
// gone for even longer causes no advice about the MTU.
func TestLongerOutages(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newBusyRack(t)
		h := r.hosts[0]
		write := func(ctx context.Context, s *initiator.Session) error {
			return s.Write(ctx, 0, 512, make([]byte, 64<<10))
		}
		var outage sync.WaitGroup
		outage.Go(func() { testcluster.Outage(5*time.Second, h.node.Port()) })
		time.Sleep(time.Millisecond)
		must(t, h.DoContext(t.Context(), write))
		outage.Wait()
		time.Sleep(30 * time.Second)
		if losses := h.TakeLosses(); losses.Timeouts == 0 || losses.Resets+losses.Refusals > 0 {
			t.Errorf("the host has had %+v, want only timeouts", losses)
		}

		h.node.Port().SetRate(simnet.Mbit)
		outage.Go(func() {
			time.Sleep(100 * time.Millisecond)
			testcluster.Outage(12*time.Second, h.node.Port())
		})
		must(t, h.DoContext(t.Context(), func(ctx context.Context, s *initiator.Session) error {
			return s.Read(ctx, 0, 512, make([]byte, 64<<10))
		}))
		outage.Wait()
		for range 30 {
			saysNot(t, strings.Join(r.status().GetProblems(), "\n"), "MTU")
			time.Sleep(time.Second)
		}
		says(t, r.Log(), "a path has stalled")
		r.healthy()
	})
}

// TestSlowDisksAfterOutage: links that have recovered are not blamed for slow commands.
func TestSlowDisksAfterOutage(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newBusyRack(t)
		testcluster.Outage(2*time.Second, r.Ports()...)
		time.Sleep(8 * time.Second)
		for _, s := range r.Chunkservers {
			s.Disk.SetSyncDelay(10 * time.Second)
		}
		var repair sync.WaitGroup
		defer repair.Wait()
		repair.Go(func() {
			time.Sleep(time.Second)
			for _, s := range r.Chunkservers {
				s.Disk.SetSyncDelay(0)
			}
		})
		h := r.hosts[1]
		w := h.writers[0]
		w.do((*initiator.Session).Write, w.content())
		if losses := h.TakeLosses(); w.longest < 9*time.Second || losses != (testcluster.Losses{}) {
			t.Errorf("the write took %v, and the host has had %+v", w.longest, losses)
		}
	})
}

// TestPauseAfterReboot: a host that has lost its power may pause right after its next logins.
func TestPauseAfterReboot(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newBusyRack(t)
		h := r.hosts[0]
		h.node.Port().SetDown(true)
		h.Close()
		time.Sleep(time.Minute)
		h.node.Port().SetDown(false)
		rebooted := r.NewMultipathOn(h.node, h.login)
		time.Sleep(time.Second)
		testcluster.Pause(3*time.Second, h.node)
		time.Sleep(5 * time.Second)
		if losses := rebooted.TakeLosses(); losses.Resets+losses.Refusals > 0 {
			t.Errorf("the host has had %+v", losses)
		}
	})
}

// TestSecondOutage: the connection that a host opens after an outage survives another one.
func TestSecondOutage(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newBusyRack(t)
		h := r.hosts[0]
		for _, busy := range []bool{false, true} {
			outage := func(lasts time.Duration) {
				var reading sync.WaitGroup
				defer reading.Wait()
				if busy {
					reading.Go(func() { h.writers[0].do((*initiator.Session).Read, make([]byte, 256<<10)) })
					time.Sleep(100 * time.Millisecond)
				}
				testcluster.Outage(lasts, h.node.Port())
			}
			outage(5 * time.Second)
			must(t, h.DoContext(t.Context(), func(ctx context.Context, s *initiator.Session) error { return s.Ready(ctx) }))
			time.Sleep(300 * time.Millisecond)
			outage(2300 * time.Millisecond)
			time.Sleep(30 * time.Second)
			if losses := h.TakeLosses(); losses.Timeouts == 0 || losses.Resets+losses.Refusals > 0 {
				t.Errorf("busy %v: the host has had %+v, want only timeouts", busy, losses)
			}
		}
	})
}

// TestOutageOnLastPath: a command that arrives just after the output has stalled does not show that small packets pass.
func TestOutageOnLastPath(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newBusyRack(t)
		h := r.hosts[2]
		r.Gateways[0].Kill()
		r.Gateways[1].Kill()
		time.Sleep(15 * time.Second)
		var running sync.WaitGroup
		defer running.Wait()
		h.Gateway().ImpairHosts(simnet.LargePackets)
		for _, w := range h.writers[:2] {
			running.Go(func() { w.verify() })
			time.Sleep(400 * time.Millisecond)
		}
		r.Heal()
		testcluster.Outage(10*time.Second, h.node.Port())
		running.Wait()
		if losses := h.TakeLosses(); losses.Refusals > 0 {
			t.Errorf("the host has had %+v", losses)
		}
	})
}

// TestRepeatedShortOutages: successive probes of a disk meet different outages, which is no proof that it is unreachable.
func TestRepeatedShortOutages(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks)
		r.healthy()
		other := slices.IndexFunc(r.Machines, func(m *testcluster.Machine) bool { return m != r.Active().Machine })
		for range 20 { // they drift against the rounds of 5 s
			testcluster.Outage(2*time.Second, r.Ports()[other])
			time.Sleep(3250 * time.Millisecond)
			if s := r.status(); hasProblem(s, "the active metadata service") {
				t.Fatalf("the problems are %q", s.GetProblems())
			}
		}
	})
}
