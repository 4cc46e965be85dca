package machine

import (
	"fmt"
	"os"
	"testing"
	"testing/fstest"
	"time"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// setCounters writes the files of a machine with two CPUs. Each interface has received some bytes, and sent twice as many.
func setCounters(root fstest.MapFS, cpu string, interfaces map[string]int) {
	dev := "Inter-|   Receive      |  Transmit\n face |bytes    packets errs drop fifo frame compressed multicast|bytes    packets\n"
	for name, n := range interfaces {
		dev += fmt.Sprintf("%6s:%d 1 0 0 0 0 0 0 %d 1 0 0 0 0 0 0\n", name, n, 2*n)
	}
	root["proc/net/dev"] = &fstest.MapFile{Data: []byte(dev)}
	root["proc/stat"] = &fstest.MapFile{Data: []byte("cpu  " + cpu + "\ncpu0 1 2 3\ncpu1 1 2 3\nintr 5 6\n")}
	root["proc/meminfo"] = &fstest.MapFile{Data: []byte("MemTotal:  8 kB\nMemFree:  1 kB\nMemAvailable:  5 kB\nSwapTotal:  4 kB\nSwapFree:  3 kB\n")}
}

func TestLoadMeter(t *testing.T) {
	const first = "100 100 100 100 100 100 100 100 100 100"
	for _, c := range []struct {
		name                   string
		cards                  []string
		cpu                    string
		interfaces             map[string]int
		busy, ioWait, received int
	}{
		{"a bond counts once", []string{"eth0", "eth1"}, "150 110 120 360 140 105 105 110 150 110", map[string]int{"lo": 9000, "eth0": 1200, "eth1": 1400, "bond0": 1600}, 25, 10, 300},
		{"a container", nil, "500 100 100 100 100 100 100 100 100 100", map[string]int{"lo": 9000, "eth0": 1200}, 100, 0, 100},
		{"counters go back, and a card is new", []string{"eth0", "eth2"}, "100 100 100 500 90 100 100 100 100 100", map[string]int{"eth0": 5, "eth2": 7000}, 0, 0, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			root := fstest.MapFS{}
			for _, card := range c.cards {
				root["sys/class/net/"+card+"/device"] = &fstest.MapFile{}
			}
			setCounters(root, first, map[string]int{"lo": 1000, "eth0": 1000, "eth1": 1000, "bond0": 1000})
			m, began := &loadMeter{root: root}, time.Now()
			if got := m.measure(began); got != nil {
				t.Errorf("the first measurement is %v", got)
			}
			setCounters(root, c.cpu, c.interfaces)
			want := &metav1.MachineLoad{
				Cpus: 2, CpuBusyPercent: uint32(c.busy), CpuIoWaitPercent: uint32(c.ioWait), MemoryBytes: 8 << 10, MemoryUsedBytes: 3 << 10,
				SwapUsedBytes: 1 << 10, ReceivedBytesPerSecond: uint64(c.received), SentBytesPerSecond: uint64(2 * c.received),
			}
			for _, after := range []time.Duration{loadSpan, loadSpan + time.Second} {
				if got := m.measure(began.Add(after)); !proto.Equal(got, want) {
					t.Errorf("after %v: %v, want %v", after, got, want)
				}
			}
			clear(root)
			if got := m.measure(began.Add(2 * loadSpan)); got != nil {
				t.Errorf("without procfs: %v", got)
			}
		})
	}
}

func TestLoadMeterReadsThisKernel(t *testing.T) {
	m, began := &loadMeter{root: os.DirFS("/")}, time.Now()
	m.measure(began)
	time.Sleep(100 * time.Millisecond) // some clock ticks
	got := m.measure(began.Add(loadSpan))
	if got.GetCpus() == 0 || got.GetMemoryUsedBytes() == 0 || got.GetMemoryUsedBytes() >= got.GetMemoryBytes() {
		t.Errorf("the load is %v", got)
	}
}

func TestSupervisorReportsLoad(t *testing.T) {
	r := newRig(t, "gateway")
	cluster := r.serveCluster()
	r.save()
	r.start(hangGuard)
	r.await("a report with the load", func(*State) bool { return cluster.report.Load().GetLoad().GetMemoryBytes() > 0 })
}
