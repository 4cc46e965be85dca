package scenario

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

// In these tests a host writes as fast as it can, and one machine receives more slowly than the others.

// fastPort is the rate of the other machines' ports, and of the host's.
const fastPort = 120 * simnet.Mbit

// pacedRack has a disk that is away, and a host that writes flat out through another machine.
type pacedRack struct {
	*limitedRack
	absent *testcluster.Chunkserver
	// stop ends the writes, and checks their data. slowest is the longest one, in nanoseconds.
	stop    func()
	slowest atomic.Int64
}

func newPacedRack(t *testing.T, replicas int, settings ...string) *pacedRack {
	all := []string{"metaserver.copysets-per-chunkserver=16"}
	if replicas == 2 {
		all = append(all, twoDisks, "gateways=2")
	}
	r := &pacedRack{limitedRack: newLimitedRack(t, 1, append(all, settings...)...)}
	r.healthy()
	if replicas == 2 {
		r.awaitBothCurrent()
	}
	r.absent = r.Chunkservers[replicas-1]
	r.absent.Stop()
	r.limit(fastPort)
	r.stop = sync.OnceFunc(r.writeFlatOut())
	return r
}

// writeFlatOut keeps eight writes of 256 KiB in flight. Each has its own chunks, and counts through the values of a byte.
func (r *pacedRack) writeFlatOut() (stop func()) {
	const depth, size = 8, 256 << 10
	var stopped atomic.Bool
	var running sync.WaitGroup
	var last [bulkVolume / mib]byte
	for first := range depth {
		running.Go(func() {
			for n := first; !stopped.Load(); n += depth {
				chunk := n % len(last)
				last[chunk]++
				began := time.Now()
				r.command(r.hosts[0], (*initiator.Session).Write, chunk, slices.Repeat(last[chunk:chunk+1], size))
				r.slowest.Store(max(r.slowest.Load(), int64(time.Since(began))))
			}
		})
	}
	return func() {
		stopped.Store(true)
		running.Wait()
		data := make([]byte, size)
		for chunk, value := range last {
			must(r.t, r.hosts[0].DoContext(r.t.Context(), func(ctx context.Context, s *initiator.Session) error {
				return s.Read(ctx, uint64(chunk*mib/512), 512, data)
			}))
			if !slices.Equal(data, slices.Repeat([]byte{value}, size)) {
				r.t.Errorf("chunk %d lacks its last write", chunk)
			}
		}
	}
}

// returns starts the disk behind a port with the given rate.
func (r *pacedRack) returns(rate simnet.Rate) {
	r.absent.Machine.Port().SetRate(rate)
	restart(r.absent)
}

// hostRate returns the rate of the host's writes during an event, and the longest of them.
func (r *pacedRack) hostRate(name string, event func()) (simnet.Rate, time.Duration) {
	r.moved.Store(0)
	r.slowest.Store(0)
	began := time.Now()
	event()
	took := time.Since(began)
	rate, slowest := simnet.Rate(float64(8*r.moved.Load())/took.Seconds()), time.Duration(r.slowest.Load())
	r.t.Logf("%s: %v at %.1f Mbit/s, longest write %v", name, took.Round(time.Second), float64(rate)/float64(simnet.Mbit), slowest.Round(time.Millisecond))
	return rate, slowest
}

func lasting(d time.Duration) func() { return func() { time.Sleep(d) } }

// awaitRedundancy waits until the returned disk votes everywhere, and the status has nothing to report.
func (r *pacedRack) awaitRedundancy(replicas int) {
	r.AwaitStatus("the time that is left", time.Minute, func(s clusterStatus) bool { return catchUpTask(s).GetTransfer().GetSecondsLeft() > 0 })
	r.awaitEach("all voters", 2*time.Minute, func(c *metav1.Copyset) bool { return hasVoters(c, replicas) })
	r.healthy()
}

// TestCatchUpEndsBesideFasterHost: the returning machine's port has a third of the rate. With three replicas, another disk
// fails afterwards, and the host does not pay for a backlog then.
func TestCatchUpEndsBesideFasterHost(t *testing.T) {
	const slowPort = fastPort / 3
	for _, replicas := range []int{2, 3} {
		for _, source := range []string{"log", "snapshots"} {
			t.Run(fmt.Sprint(replicas, "/", source), func(t *testing.T) {
				long(t)
				var settings []string
				if source == "snapshots" {
					settings = append(settings, noRetention)
				}
				sizedScenario(t, 256*mib, func(t *testing.T) {
					r := newPacedRack(t, replicas, settings...)
					defer r.stop()
					r.hostRate("away", lasting(10*time.Second))
					r.returns(slowPort)
					if rate, _ := r.hostRate("catch-up", func() { r.awaitRedundancy(replicas) }); rate < slowPort*40/100 {
						t.Error("the host has less than 40 % of the port's rate")
					}
					if rate, _ := r.hostRate("afterwards", lasting(20*time.Second)); rate < slowPort*60/100 {
						t.Error("the host has less than 60 % of the port's rate")
					}

					if replicas == 3 {
						r.Chunkservers[1].Kill()
						if _, slowest := r.hostRate("second failure", lasting(15*time.Second)); slowest > 5*time.Second {
							t.Error("a write has waited for the backlog")
						}
						restart(r.Chunkservers[1])
					}
					r.stop()
					r.healthy()
					r.compareAllReplicas()
				})
			})
		}
	}
}

// TestCatchUpEndsWithManyCopysets: one write in each copyset is more than the link carries in a second, and a few in flight are too.
func TestCatchUpEndsWithManyCopysets(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newPacedRack(t, 2, "metaserver.copysets-per-chunkserver=48")
		defer r.stop()
		r.limit(fastPort / 3)
		time.Sleep(4 * time.Second)
		r.returns(fastPort / 9)
		r.awaitEach("two voters", 100*time.Second, func(c *metav1.Copyset) bool { return hasVoters(c, 2) })
	})
}

// TestSickReplicaDoesNotPaceHosts: the third replica is far slower than the hosts. They keep their speed, and the status names it.
func TestSickReplicaDoesNotPaceHosts(t *testing.T) {
	for name, sicken := range map[string]func(*pacedRack){
		"disk": func(r *pacedRack) { r.absent.Disk.SetSyncDelay(1900 * time.Millisecond) },
		"port": func(r *pacedRack) { r.absent.Machine.Port().SetRate(fastPort / 15) },
	} {
		t.Run(name, func(t *testing.T) {
			long(t)
			sizedScenario(t, 256*mib, func(t *testing.T) {
				r := newPacedRack(t, 3)
				defer r.stop()
				alone, _ := r.hostRate("away", lasting(10*time.Second))
				r.returns(fastPort)
				time.Sleep(5 * time.Second)
				sicken(r)
				r.hostRate("at first", lasting(30*time.Second))
				if rate, _ := r.hostRate("later", lasting(20*time.Second)); rate < alone*2/3 {
					t.Error("the sick replica sets the speed of the host")
				}
				if status := r.status(); !hasProblem(status, fmt.Sprint("chunkserver ", r.id(r.absent))) {
					t.Errorf("the status does not name it: %q", status.GetProblems())
				}
			})
		})
	}
}
