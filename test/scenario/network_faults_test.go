package scenario

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/storage/iscsiname"
)

const (
	// multipathPauseMax is the longest pause of a multipath host in docs/reliability.md.
	multipathPauseMax = 15 * time.Second
	// lossyPauseMax applies if packets are lost at random: see docs/reference/linux.md, "Multipath". A command then crosses
	// several links that each make progress, but sometimes wait for seconds, and no timer limits the sum.
	lossyPauseMax = 40 * time.Second
	// faultLasts is long enough for a host to be sent away twice, and for the slowest flapping link to fail three times.
	faultLasts = 50 * time.Second
	// Each host has this many writers, each in a chunk of its own, so that it uses the leaders on all machines.
	writersPerHost = 6
	writerChunk    = 64 << 10
)

// These are the links that have a fault.
const (
	// ofMachine are those from a machine to all others. ofPort includes those to its hosts.
	ofMachine, ofPort = "machine", "port"
	ofPair            = "pair"
)

// These are the places of the active metaserver.
const atFault, elsewhere, nowhere = "there", "elsewhere", "none"

type networkFault struct {
	fault             simnet.Fault
	links, metaserver string
}

// mainNetworkFaults are those that "make test" runs.
var mainNetworkFaults = []networkFault{
	{simnet.LargePackets, ofPort, atFault},
	{simnet.NoReceive, ofPair, nowhere},
}

// TestNetworkFaults: whatever happens to the network of one machine, or to the link between two, the multipath hosts at all
// gateways pause for at most 15 s, also when the fault ends, and lose no write. Random loss may cost the
// host at that machine more.
func TestNetworkFaults(t *testing.T) {
	for _, fault := range append([]simnet.Fault{simnet.LargePacketsIn}, simnet.Faults...) {
		for _, links := range []string{ofMachine, ofPort, ofPair} {
			for _, metaserver := range []string{atFault, elsewhere, nowhere} {
				t.Run(fmt.Sprintf("%s/%s/metaserver=%s", fault, links, metaserver), networkFault{fault, links, metaserver}.test)
			}
		}
	}
}

func (f networkFault) test(t *testing.T) {
	if !slices.Contains(mainNetworkFaults, f) {
		long(t)
	}
	mainScenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks, "metaservers=3 gateways=3")
		writers := r.writersAtAllGateways(multipathPauseMax)
		faulty := f.machine(r)
		for _, w := range writers {
			if w.host.Gateway().Machine == faulty || f.metaserver == atFault { // that metaserver may direct hosts to its machine
				w.pauseMax = f.pauseMax()
			}
		}
		ctx, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer stop()
		for n, w := range writers {
			running.Go(func() { w.run(ctx, time.Duration(n)*time.Second/time.Duration(len(writers))) })
		}
		time.Sleep(2 * time.Second)

		f.begin(r, faulty)
		time.Sleep(faultLasts)
		r.Heal()
		time.Sleep(5 * time.Second)
		stop()
		running.Wait()

		pauses := map[string]time.Duration{}
		for _, w := range writers {
			w.verify()
			pauses[w.name] = max(pauses[w.name], w.longest.Round(100*time.Millisecond))
		}
		t.Logf("the longest pauses: %v", pauses)
	})
}

// pauseMax is the limit for a host that uses the faulty machine.
func (f networkFault) pauseMax() time.Duration {
	if f.fault == simnet.Loss && f.links != ofPair {
		return lossyPauseMax
	}
	return multipathPauseMax
}

func (f networkFault) machine(r *rack) *testcluster.Machine {
	if f.metaserver == elsewhere {
		return r.machineAfter(r.Active().Machine)
	}
	return r.Active().Machine
}

func (r *rack) machineAfter(m *testcluster.Machine) *testcluster.Machine {
	return r.Machines[(slices.Index(r.Machines, m)+1)%len(r.Machines)]
}

func (f networkFault) begin(r *rack, machine *testcluster.Machine) {
	if f.metaserver == nowhere {
		for _, m := range r.Metaservers {
			m.Kill()
		}
	}
	r.t.Logf("%s: %s has the fault", time.Now().Format(time.TimeOnly), machine.Name)
	switch f.links {
	case ofMachine:
		machine.Impair(f.fault)
	case ofPort:
		machine.ImpairPort(f.fault)
	case ofPair:
		machine.ImpairLink(r.machineAfter(machine), f.fault)
	}
}

// writersAtAllGateways gives each gateway a multipath host that prefers it, with a volume of its own.
func (r *rack) writersAtAllGateways(pauseMax time.Duration) (writers []*chunkWriter) {
	var hosts []*testcluster.Multipath
	for n := range r.Gateways {
		name := fmt.Sprint("host-", n+1)
		host := r.NewMultipath(r.bindPreferring(name, n))
		hosts = append(hosts, host)
		for chunk := range writersPerHost {
			writers = append(writers, &chunkWriter{t: r.t, name: name, host: host, pauseMax: pauseMax, lba: uint64(chunk * writerChunk / 512)})
		}
	}
	time.Sleep(testcluster.PathReturnMax) // a gateway may learn of the binding after the first login
	for n, host := range hosts {
		if host.Gateway() != r.Gateways[n] {
			r.t.Fatalf("host-%d uses %s", n+1, host.Gateway().Name)
		}
	}
	return writers
}

// bindPreferring creates a volume for a host that prefers the gateway with an index, and returns the host's login.
func (r *rack) bindPreferring(host string, index int) initiator.Config {
	r.script.Must("wait ashlar volume create %s --size 1MiB --chunk-size 64KiB", host)
	bound, err := r.Admin.BindVolume(r.t.Context(), &metav1.BindVolumeRequest{
		Volume: host, Host: host, Initiator: r.initiatorPreferring(index), Credentials: &metav1.BindingCredentials{},
	})
	must(r.t, err)
	return initiator.Config{Target: bound.GetBinding().GetTarget(), Name: bound.GetBinding().GetInitiator()}
}

// initiatorPreferring returns a name that ranks the gateway with an index highest.
func (r *rack) initiatorPreferring(index int) string {
	for n := 0; ; n++ {
		name := fmt.Sprint(hostName, n)
		var ranks []uint64
		for id := range len(r.Gateways) {
			ranks = append(ranks, iscsiname.Rank(name, uint64(id+1)))
		}
		if ranks[index] == slices.Max(ranks) {
			return name
		}
	}
}

// chunkWriter overwrites the start of one chunk every second, after it has read its previous write.
type chunkWriter struct {
	t    *testing.T
	name string
	host *testcluster.Multipath
	lba  uint64
	// pauseMax limits each command.
	pauseMax time.Duration
	// writes counts the acknowledged writes, and longest is the longest time that a command has taken.
	writes  uint64
	longest time.Duration
}

func (w *chunkWriter) run(ctx context.Context, firstPause time.Duration) {
	for pause := firstPause; wait.Sleep(ctx, pause) == nil && !w.t.Failed(); pause = time.Second {
		w.verify()
		w.writes++
		w.do((*initiator.Session).Write, w.content())
	}
}

// content is larger than a packet. Before the first write it is all zeros.
func (w *chunkWriter) content() []byte {
	return bytes.Repeat(binary.BigEndian.AppendUint64(nil, w.writes), 16<<10/8)
}

func (w *chunkWriter) verify() {
	got := make([]byte, len(w.content()))
	if w.do((*initiator.Session).Read, got) && !bytes.Equal(got, w.content()) {
		w.t.Errorf("%s has read write %d at block %d, want %d", w.name, binary.BigEndian.Uint64(got), w.lba, w.writes)
	}
}

// do reports whether a command has succeeded.
func (w *chunkWriter) do(move func(*initiator.Session, context.Context, uint64, int, []byte) error, data []byte) bool {
	began := time.Now()
	var portals []string
	err := w.host.DoContext(w.t.Context(), func(ctx context.Context, s *initiator.Session) error {
		portals = append(portals, time.Now().Format("15:04:05.0 ")+s.Portal())
		return move(s, ctx, w.lba, 512, data)
	})
	took := time.Since(began)
	w.longest = max(w.longest, took)
	if err != nil || took > w.pauseMax {
		w.t.Errorf("a command of %s from %s took %v, with the attempts %q and the error %v", w.name, began.Format("15:04:05.0"), took, portals, err)
	}
	return err == nil
}
