package scenario

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// passiveHost handles its paths as Linux does, but has no timeouts: it leaves a path only if the gateway ends the connection.
type passiveHost struct {
	w     *watched
	name  string
	paths []*passivePath
	// lost counts the connections that have ended, and turn the commands.
	lost atomic.Int32
	turn int
}

// passivePath is a path through one gateway.
type passivePath struct {
	session atomic.Pointer[initiator.Session] // the latest
	// priority is 2 for an optimized path, 1 for another usable one, and 0 for a failed one.
	priority atomic.Int32
}

// newPassiveHost returns a host that is logged in at the first gateways, and prefers the first one.
func (w *watched) newPassiveHost(gateways int) *passiveHost {
	h := &passiveHost{w: w, name: w.newPathHost(1, 2, 3).name}
	ctx, cancel := context.WithCancel(w.t.Context())
	var running sync.WaitGroup
	w.t.Cleanup(running.Wait)
	w.t.Cleanup(cancel)
	for i, g := range w.Gateways[:gateways] {
		p := &passivePath{}
		h.paths = append(h.paths, p)
		running.Go(func() {
			for ctx.Err() == nil {
				h.usePath(ctx, p, g.Address, byte(i+1))
				_ = wait.Sleep(ctx, 2*time.Second)
			}
		})
	}
	time.Sleep(12 * time.Second)
	h.keepUsing(time.Second)
	return h
}

// usePath logs in, and reads the path's state every second until the connection ends.
func (h *passiveHost) usePath(ctx context.Context, p *passivePath, portal string, group byte) {
	s, err := initiator.Dial(ctx, initiator.Config{Portal: portal, Target: dbTarget, Name: h.name, LoginTimeout: 15 * time.Second})
	if err != nil {
		return
	}
	defer s.Close()
	p.session.Store(s)
	for ctx.Err() == nil && !hasEnded(s) {
		c := &initiator.Command{In: make([]byte, 256)}
		copy(c.CDB[:], []byte{0xa3, 0x0a, 0, 0, 0, 0, 0, 0, 1, 0})
		if _, err := s.Do(ctx, c); err == nil {
			for d := range slices.Chunk(c.In[4:], 12) {
				if d[3] == group {
					p.priority.Store(max(2-int32(d[0]), 0))
				}
			}
		}
		_ = wait.Sleep(ctx, time.Second)
	}
	p.priority.Store(0)
	h.lost.Add(1)
}

func hasEnded(s *initiator.Session) bool {
	select {
	case <-s.Done():
		return true
	default:
		return false
	}
}

// choose returns the best paths in turn. If there is none, it waits.
func (h *passiveHost) choose(ctx context.Context) *passivePath {
	for ctx.Err() == nil {
		for priority := int32(2); priority > 0; priority-- {
			best := slices.DeleteFunc(slices.Clone(h.paths), func(p *passivePath) bool { return p.priority.Load() != priority })
			if len(best) > 0 {
				h.turn++
				return best[h.turn%len(best)]
			}
		}
		time.Sleep(100 * time.Millisecond)
	}
	h.w.t.Fatal("the host has no path")
	return nil
}

// do runs a command. After a lost connection it waits for 5 s, unless it can log in again there.
func (h *passiveHost) do(command func(context.Context, *initiator.Session) error) {
	t := h.w.t
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	for p := h.choose(ctx); ; {
		s := p.session.Load()
		err := command(ctx, s)
		switch {
		case err == nil:
			return
		case isAttention(err) || initiator.Aborted(err):
			continue
		case errors.As(err, new(*initiator.StatusError)) || ctx.Err() != nil:
			t.Fatalf("a command has failed: %v", err)
		}
		for end := time.Now().Add(5 * time.Second); p.session.Load() == s && time.Now().Before(end); {
			time.Sleep(100 * time.Millisecond)
		}
		if p.session.Load() == s {
			p = h.choose(ctx)
		}
	}
}

// keepUsing writes and reads back for the given time, and returns the longest time that a command has taken.
func (h *passiveHost) keepUsing(d time.Duration) (longest time.Duration) {
	const size, places = 128 << 10, 16
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(500 * time.Millisecond) {
		lba := uint64(h.turn / 2 % places * 4 * mib / 512)
		data := bytes.Repeat(binary.BigEndian.AppendUint64(nil, uint64(h.turn)), size/8)
		got := make([]byte, size)
		began := time.Now()
		h.do(func(ctx context.Context, s *initiator.Session) error { return s.Write(ctx, lba, 512, data) })
		written := time.Now()
		h.do(func(ctx context.Context, s *initiator.Session) error { return s.Read(ctx, lba, 512, got) })
		longest = max(longest, written.Sub(began), time.Since(written))
		if !bytes.Equal(got, data) {
			h.w.t.Fatalf("block %d has other data", lba)
		}
	}
	return longest
}

func (h *passiveHost) pausesBriefly(d time.Duration) {
	h.w.t.Helper()
	h.pausesAtMost(d, multipathPauseMax)
}

func (h *passiveHost) pausesAtMost(d, limit time.Duration) {
	h.w.t.Helper()
	longest := h.keepUsing(d)
	h.w.t.Logf("the longest command took %v, and %d connections were lost", longest, h.lost.Load())
	if longest > limit {
		h.w.t.Errorf("a command took more than %v", limit)
	}
}

func (h *passiveHost) hasLost(most int32) {
	h.w.t.Helper()
	if lost := h.lost.Load(); lost > most {
		h.w.t.Errorf("%s has lost %d connections, want at most %d", h.name, lost, most)
	}
}

// returns heals all faults, and waits until the first gateway is the host's only optimized one again.
func (h *passiveHost) returns() {
	h.w.t.Helper()
	h.w.Heal()
	h.w.Await("the first path", 2*time.Minute, func() error {
		if h.paths[0].priority.Load() != 2 || h.paths[1].priority.Load() != 1 {
			return errors.New("it is not optimized")
		}
		return nil
	})
	h.pausesBriefly(time.Second)
}

// watchThree is like watch, with a gateway on each machine.
func watchThree(t *testing.T, f func(*testing.T, *watched)) {
	watch(t, func(t *testing.T, w *watched) {
		w.Must("add gateway machine-3")
		f(t, w)
	})
}

// TestIsolatedGateway: a gateway whose machine cannot reach the others sends a multipath host to them, also if the host
// keeps failing back because there is no metaserver.
func TestIsolatedGateway(t *testing.T) {
	for _, fault := range []simnet.Fault{simnet.LargePackets, simnet.Loss, simnet.NoReceive, simnet.FlapSlow} {
		pauseMax := networkFault{fault: fault, links: ofMachine}.pauseMax()
		t.Run(string(fault), func(t *testing.T) {
			if fault != simnet.LargePackets {
				long(t)
			}
			watchThree(t, func(t *testing.T, w *watched) {
				h := w.newPassiveHost(3)
				w.Machines[0].Impair(fault)
				h.pausesAtMost(50*time.Second, pauseMax)
				if fault != simnet.Loss { // lossy links may look good for a while, and the host then fails back
					h.hasLost(1)
				}
				h.returns()
			})
		})
		t.Run(string(fault)+" without a metaserver", func(t *testing.T) {
			long(t)
			watchThree(t, func(t *testing.T, w *watched) {
				h := w.newPassiveHost(3)
				w.Must("kill meta-1 meta-2")
				w.Machines[0].Impair(fault)
				h.pausesAtMost(time.Minute, pauseMax)
				h.returns()
			})
		})
	}
}

// TestHostsStay: no host is sent away unless it has another path and the network is at fault. A host whose other paths
// turn out to be no better is left alone.
func TestHostsStay(t *testing.T) {
	const lasts = 50 * time.Second
	for _, c := range []struct {
		name  string
		paths int
		lost  int32
		fault func(w *watched)
	}{
		{"one path", 1, 0, func(w *watched) { w.Machines[0].Impair(simnet.LargePackets) }},
		{"one path to the portal", 1, 0, func(w *watched) { w.Gateways[0].ImpairHosts(simnet.LargePackets) }},
		{"one lossy path", 1, 0, func(w *watched) { w.Gateways[0].ImpairHosts(simnet.Loss) }},
		{"slow path", 3, 0, func(w *watched) { w.Gateways[0].ImpairHosts(simnet.Slow) }},
		{"one link", 3, 0, func(w *watched) { w.Machines[0].ImpairLink(w.Machines[1], simnet.LargePackets) }},
		{"another machine", 3, 0, func(w *watched) { w.Machines[2].Impair(simnet.NoReceive) }},
		{"slow disks", 3, 0, func(w *watched) { w.delaySyncs(8 * time.Second) }},
		{"no metaserver", 3, 0, func(w *watched) { w.Must("kill meta-1 meta-2") }},
		{"stopped chunkservers", 3, 0, func(w *watched) { w.Chunkservers[1].Kill(); w.Chunkservers[2].Kill() }},
		{"all machines", 3, 3, func(w *watched) {
			for _, m := range w.Machines {
				m.Impair(simnet.LargePackets)
			}
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			if c.name != "one path" && c.name != "slow disks" {
				long(t)
			}
			watchThree(t, func(t *testing.T, w *watched) {
				h := w.newPassiveHost(c.paths)
				c.fault(w)
				var repair sync.WaitGroup
				defer repair.Wait()
				repair.Go(func() {
					time.Sleep(lasts)
					w.Heal()
					w.delaySyncs(0)
					for _, s := range w.Chunkservers {
						if !s.Running() {
							s.Start()
						}
					}
				})
				if longest := h.keepUsing(lasts); longest > lasts+multipathPauseMax {
					t.Errorf("a command took %v", longest)
				}
				h.hasLost(c.lost)
			})
		})
	}
}

func (w *watched) delaySyncs(by time.Duration) {
	for _, s := range w.Chunkservers {
		s.Disk.SetSyncDelay(by)
	}
}

// TestStalledPath: a host leaves a path that drops large packets and does not fail back, and the status names the link.
func TestStalledPath(t *testing.T) {
	watchThree(t, func(t *testing.T, w *watched) {
		h := w.newPassiveHost(3)
		w.Gateways[0].ImpairHosts(simnet.LargePackets)
		h.pausesBriefly(25 * time.Second) // the host may be silent until it is let in again
		for range 5 {
			if longest := h.keepUsing(10 * time.Second); longest > time.Second {
				t.Errorf("a later command took %v", longest)
			}
			w.namesStall(alarm.PathLost, h.name, w.Gateways[0], time.Second)
		}
		w.prints("ashlar session list", "has lost a path to .*: data does not get through between")
		h.returns()
		w.alarms()

		w.Must("kill meta-1 meta-2")
		w.Gateways[0].ImpairHosts(simnet.LargePackets)
		h.pausesBriefly(time.Minute)
		h.returns()
	})
}

// TestLossyPath: a host completes its commands although its path loses many packets.
func TestLossyPath(t *testing.T) {
	long(t)
	watchThree(t, func(t *testing.T, w *watched) {
		h := w.newPassiveHost(3)
		w.Gateways[0].ImpairHosts(simnet.Loss)
		h.pausesAtMost(time.Minute, lossyPauseMax)
		h.returns()
	})
}

// TestSlowPath: a multipath host keeps a path of 60 kB/s, and completes commands that take 17 s on it.
func TestSlowPath(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newBusyRack(t)
		h := r.hosts[2] // Linux would give up, because the replies to its pings wait behind the data
		h.node.Port().SetRate(simnet.Mbit / 2)
		for _, move := range []func(*initiator.Session, context.Context, uint64, int, []byte) error{
			(*initiator.Session).Write, (*initiator.Session).Read,
		} {
			must(t, h.DoContext(t.Context(), func(ctx context.Context, s *initiator.Session) error { return move(s, ctx, 0, 512, make([]byte, mib)) }))
		}
		if losses := h.TakeLosses(); losses != (testcluster.Losses{}) {
			t.Errorf("the host has had %+v", losses)
		}
	})
}

// TestNewHostStays: a host whose login is in no exports is not known to have another path, so it is not sent away.
func TestNewHostStays(t *testing.T) {
	for name, fault := range map[string]func(*watched){
		"stalled path":     func(w *watched) { w.Gateways[0].ImpairHosts(simnet.LargePackets) },
		"isolated gateway": func(w *watched) { w.Machines[0].Impair(simnet.NoReceive) },
	} {
		t.Run(name, func(t *testing.T) {
			watchThree(t, func(t *testing.T, w *watched) {
				w.Must("wait healthy")
				s, err := initiator.Dial(t.Context(), initiator.Config{Portal: w.Gateways[0].Address, Target: dbTarget, Name: hostName})
				must(t, err)
				defer s.Close()
				must(t, s.Ready(t.Context()))
				must(t, s.Write(t.Context(), 0, 512, make([]byte, 512)))
				w.Must("kill meta-1 meta-2")
				fault(w)
				read := make(chan error, 1)
				go func() { read <- s.Read(t.Context(), 0, 512, make([]byte, 64<<10)) }()
				time.Sleep(20 * time.Second)
				w.Heal()
				must(t, <-read)
			})
		})
	}
}

// TestStalledLastPath: the status names the link of a host that has no other, until data passes again.
func TestStalledLastPath(t *testing.T) {
	watch(t, func(t *testing.T, w *watched) {
		s := w.logIn(w.Gateways[0].Address)
		must(t, s.Ready(t.Context()))
		w.Gateways[0].ImpairHosts(simnet.LargePackets)
		written := make(chan error, 1)
		go func() { written <- s.Write(t.Context(), 0, 512, make([]byte, 64<<10)) }()
		w.namesStall(alarm.HostWithoutPath, hostName, w.Gateways[0], 30*time.Second)
		w.Heal()
		must(t, <-written)
		w.alarms()
	})
}

// namesStall waits until the only incident is about a host's stalled path.
func (w *watched) namesStall(kind *alarm.Kind, host string, g *testcluster.Gateway, limit time.Duration) {
	w.t.Helper()
	status := w.AwaitStatus("one incident", limit, func(s *metav1.ClusterStatusReply) bool {
		return len(s.GetIncidents()) == 1 && len(s.GetAlarms()) == 1 && s.GetAlarms()[0].GetId() == kind.ID
	})
	says(w.t, status.GetAlarms()[0].GetText(), strings.ToLower(host), "portal "+g.Address, "MTU 9000")
}
