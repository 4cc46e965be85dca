package scenario

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

// bulkVolume is the size of each host's volume, in chunks of 1 MiB.
const bulkVolume = 48 * mib

// limitedRack is three machines with all roles, whose ports have a rate. Its hosts have ports of their own.
type limitedRack struct {
	*rack
	hosts []*testcluster.Multipath
	rate  simnet.Rate
	// moved counts the bytes of completed commands.
	moved atomic.Int64
}

// newLimitedRack gives each of the first gateways a host with a full volume.
func newLimitedRack(t *testing.T, hosts int, settings ...string) *limitedRack {
	r := &limitedRack{rack: newRack(t, append([]string{threeDisks, "metaservers=3 gateways=3"}, settings...)...)}
	r.addHosts(hosts)
	return r
}

func (r *limitedRack) addHosts(hosts int) {
	for n := range hosts {
		name := fmt.Sprint("bulk-", n+1)
		r.script.Must("wait ashlar volume create %s --size %d --chunk-size 1MiB", name, bulkVolume)
		bound, err := r.Admin.BindVolume(r.t.Context(), &metav1.BindVolumeRequest{
			Volume: name, Host: name, Initiator: r.initiatorPreferring(n), Credentials: &metav1.BindingCredentials{},
		})
		must(r.t, err)
		login := initiator.Config{Target: bound.GetBinding().GetTarget(), Name: bound.GetBinding().GetInitiator()}
		r.hosts = append(r.hosts, r.NewMultipathOn(r.NewHostNode(), login))
	}
	time.Sleep(testcluster.PathReturnMax) // a gateway may learn of the binding after the first login
	r.fill()
}

// fill overwrites all volumes with data that does not compress.
func (r *limitedRack) fill() {
	data := make([]byte, mib)
	random := rand.NewChaCha8([32]byte{byte(time.Now().Unix())})
	for _, host := range r.hosts {
		for chunk := range bulkVolume / mib {
			_, _ = random.Read(data) // never fails
			r.command(host, (*initiator.Session).Write, chunk, data)
		}
	}
}

// transfer is Session.Read or Session.Write.
type transfer = func(*initiator.Session, context.Context, uint64, int, []byte) error

func (r *limitedRack) command(host *testcluster.Multipath, move transfer, chunk int, data []byte) {
	err := host.DoContext(r.t.Context(), func(ctx context.Context, s *initiator.Session) error {
		return move(s, ctx, uint64(chunk*mib/512), 512, data)
	})
	if err != nil {
		r.t.Error(err)
	}
	r.moved.Add(int64(len(data)))
}

// load keeps depth commands of each host in flight until stop is called, which waits for them.
func (r *limitedRack) load(move transfer, depth, size int, pause time.Duration) (stop func()) {
	var stopped atomic.Bool
	var running sync.WaitGroup
	for _, host := range r.hosts {
		for first := range depth {
			running.Go(func() {
				data := slices.Repeat([]byte{1}, size)
				for chunk := first; !stopped.Load() && !r.t.Failed(); chunk += depth {
					r.command(host, move, chunk%(bulkVolume/mib), data)
					time.Sleep(pause)
				}
			})
		}
	}
	return func() {
		stopped.Store(true)
		running.Wait()
	}
}

// switchOffThird waits until the cluster has settled without the third machine.
func (r *limitedRack) switchOffThird() {
	r.Machines[2].PowerOff()
	time.Sleep(time.Minute)
}

func (r *limitedRack) growToTwelveDisks() {
	for _, m := range r.Machines {
		for range 3 {
			r.AddChunkserver(m).AwaitReady()
		}
	}
	time.Sleep(3 * time.Minute) // replicas and leaders move to them
	r.healthy()
}

func (r *limitedRack) limit(rate simnet.Rate) {
	r.rate = rate
	r.SetRate(rate)
}

// terms returns the sum of all copysets' terms, which each election raises.
func (r *limitedRack) terms() (sum uint64) {
	time.Sleep(3 * time.Second) // for the heartbeats
	for _, c := range r.copysets() {
		sum += c.GetTerm()
	}
	return sum
}

// undisturbed fails the test if work makes a leader or a metaserver step down, or resets a host. It returns how long work took.
func (r *limitedRack) undisturbed(work func()) time.Duration {
	r.t.Helper()
	logged := len(r.Log())
	for _, host := range r.hosts {
		host.TakeLosses()
	}
	r.moved.Store(0)
	began := time.Now()
	work()
	took := time.Since(began)
	for _, event := range []string{"leader stepped down", "stepping down", "the gateway cannot reach"} {
		if n := strings.Count(r.Log()[logged:], event); n > 0 {
			r.t.Errorf("the log has %q %d times", event, n)
		}
	}
	for n, host := range r.hosts {
		if losses := host.TakeLosses(); losses != (testcluster.Losses{}) {
			r.t.Errorf("host %d has lost connections: %+v", n+1, losses)
		}
	}
	return took
}

// withoutElections is undisturbed for work during which no leader needs to move.
func (r *limitedRack) withoutElections(work func()) time.Duration {
	r.t.Helper()
	terms, snapshots := r.terms(), strings.Count(r.Log(), "raft snapshot sent")
	took := r.undisturbed(work)
	if elections, sent := r.terms()-terms, strings.Count(r.Log(), "raft snapshot sent")-snapshots; elections > 0 || sent > 0 {
		r.t.Errorf("there were %d elections and %d raft snapshots", elections, sent)
	}
	return took
}

// reaches fails the test unless bytes have taken a share of the time that the busiest port needs for them. That port carries
// each byte the given number of times.
func (r *limitedRack) reaches(share float64, bytes int64, times float64, took time.Duration) {
	r.t.Helper()
	got := times * r.rate.Time(bytes).Seconds() / took.Seconds()
	r.t.Logf("%d MiB in %v is %.2f of what the ports allow", bytes/mib, took.Round(time.Millisecond), got)
	if got < share {
		r.t.Errorf("the throughput is below %.2f of what the ports allow", share)
	}
}

// TestHostsSaturatePorts: a full link is no fault, although commands wait for seconds.
func TestHostsSaturatePorts(t *testing.T) {
	write, read := (*initiator.Session).Write, (*initiator.Session).Read
	for _, c := range []struct {
		name         string
		rate         simnet.Rate
		move         transfer
		hosts, depth int
		off          bool
		// times is how often the busiest port carries each byte of all hosts, if the leaders are spread evenly.
		times float64
	}{
		{"20 Mbit, one machine off", 20 * simnet.Mbit, write, 1, 12, true, 3. / 2},
		{"100 Mbit, one writer", 100 * simnet.Mbit, write, 1, 48, false, 5. / 3},
		{"100 Mbit, writers", 100 * simnet.Mbit, write, 3, 24, false, 11. / 9},
		{"100 Mbit, writers, one machine off", 100 * simnet.Mbit, write, 2, 24, true, 5. / 4},
		{"100 Mbit, readers", 100 * simnet.Mbit, read, 3, 24, false, 5. / 9},
		{"100 Mbit, readers, one machine off", 100 * simnet.Mbit, read, 2, 24, true, 3. / 4},
		{"1 Gbit, writers", simnet.Gbit, write, 3, 24, false, 11. / 9},
		{"1 Gbit, writers, one machine off", simnet.Gbit, write, 2, 24, true, 5. / 4},
	} {
		t.Run(c.name, func(t *testing.T) {
			lasts := min(15*time.Second, c.rate.Time(256*mib))
			sizedScenario(t, int64(lasts.Seconds())*int64(c.rate)/8, func(t *testing.T) {
				r := newLimitedRack(t, c.hosts)
				if c.off {
					r.switchOffThird()
				}
				r.limit(c.rate)
				took := r.withoutElections(func() {
					defer r.load(c.move, c.depth, mib, 0)()
					time.Sleep(lasts)
				})
				r.reaches(0.85, r.moved.Load(), c.times, took)
			})
		})
	}
}

// TestManyStreamsSharePorts: each stream gets only a small part of a full port.
func TestManyStreamsSharePorts(t *testing.T) {
	long(t)
	sizedScenario(t, 256*mib, func(t *testing.T) {
		r := newLimitedRack(t, 0)
		r.growToTwelveDisks()
		r.addHosts(3) // earlier volumes would have only four copysets, whose leaders may all be on one machine
		r.limit(100 * simnet.Mbit)
		took := r.withoutElections(func() {
			defer r.load((*initiator.Session).Write, 32, mib, 0)()
			time.Sleep(15 * time.Second)
		})
		r.reaches(0.85, r.moved.Load(), 11./9, took)
	})
}

// TestCopiesSaturatePorts: the cluster's own copies fill a port, while hosts write a little.
func TestCopiesSaturatePorts(t *testing.T) {
	long(t)
	const hosts = 3
	const copyBegins = 3 * time.Second // the time for orders and heartbeats, which does not depend on the rate
	returns := func(r *limitedRack) func() {
		return func() {
			restart(r.Chunkservers[2])
			r.awaitReceived(r.Machines[2], hosts*bulkVolume)
		}
	}
	backup := func(r *limitedRack) func() {
		r.AddWorker(r.AddMachine()).AwaitReady()
		newRecoverySite(r.rack)
		return func() { r.run("backup create bulk-1,bulk-2,bulk-3 --wait") }
	}
	for name, prepare := range map[string]func(*limitedRack) (work func()){
		"catch-up": func(r *limitedRack) func() {
			r.Chunkservers[2].Stop()
			r.fill()
			return returns(r)
		},
		"rebuild": func(r *limitedRack) func() {
			r.Chunkservers[2].LoseDisk()
			time.Sleep(5 * time.Second)
			return returns(r)
		},
		"backup": backup,
		"backup, one machine off": func(r *limitedRack) func() {
			r.switchOffThird()
			return backup(r)
		},
	} {
		for _, rate := range []simnet.Rate{100 * simnet.Mbit, simnet.Gbit} {
			t.Run(fmt.Sprintf("%d Mbit, %s", rate/simnet.Mbit, name), func(t *testing.T) {
				sizedScenario(t, 2*hosts*bulkVolume, func(t *testing.T) {
					r := newLimitedRack(t, hosts)
					work := prepare(r)
					r.limit(rate)
					took := r.undisturbed(func() {
						defer r.load((*initiator.Session).Write, 1, 4096, 100*time.Millisecond)()
						work()
					})
					ideal := rate.Time(hosts * bulkVolume)
					t.Logf("it took %v, and the port needs %v", took.Round(time.Millisecond), ideal.Round(time.Millisecond))
					if took > ideal+copyBegins {
						t.Errorf("that is more than %v longer", copyBegins)
					}
				})
			})
		}
	}
}

// awaitReceived waits until a machine's port has received bytes.
func (r *limitedRack) awaitReceived(m *testcluster.Machine, bytes int64) {
	r.await("the copy", func() bool {
		_, received := m.Port().Bytes()
		return received >= bytes
	})
}

// TestPausedGatewayLoadsNoLink: each chunkserver tests its links when the stream of an idle gateway is late.
func TestPausedGatewayLoadsNoLink(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newLimitedRack(t, 3)
		r.growToTwelveDisks()
		r.fill()
		r.limit(100 * simnet.Mbit)
		sentDuring := func(pause time.Duration) int64 {
			before := r.BytesSent()
			testcluster.Pause(pause, r.Gateways[2].Node)
			time.Sleep(10*time.Second - pause)
			return r.BytesSent() - before
		}
		time.Sleep(20 * time.Second)
		r.withoutElections(func() {
			usual := sentDuring(0)
			extra := sentDuring(2500*time.Millisecond) - usual
			t.Logf("the machines have sent %d KiB more than the usual %d KiB", extra>>10, usual>>10)
			if extra > 2*mib {
				t.Error("that is more than 2 MiB")
			}
		})
	})
}
