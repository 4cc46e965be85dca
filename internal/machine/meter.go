package machine

import (
	"io/fs"
	"math"
	"strconv"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// loadSpan is the minimum time that a measurement of the load covers.
const loadSpan = 2 * time.Second

// loadMeter measures the machine's use of CPU, memory and network. It reads only procfs and sysfs, so no disk can block it.
type loadMeter struct {
	// root is the root directory.
	root fs.FS
	// at is when cpu and traffic were read, or zero.
	at      time.Time
	cpu     cpuTimes
	traffic map[string]traffic
	load    *metav1.MachineLoad
}

// cpuTimes are the clock ticks of all CPUs since the boot.
type cpuTimes struct {
	cpus               uint32
	busy, idle, ioWait uint64
}

// traffic counts the bytes of a network interface.
type traffic struct{ received, sent uint64 }

// measure returns the latest load, which the caller must not modify. It is nil until loadSpan after the first call, and
// without procfs.
func (m *loadMeter) measure(now time.Time) *metav1.MachineLoad {
	if now.Sub(m.at) < loadSpan {
		return m.load
	}
	before := *m
	*m = loadMeter{root: m.root, at: now, cpu: m.readCPU(), traffic: m.readTraffic()}
	busy, ioWait := increase(before.cpu.busy, m.cpu.busy), increase(before.cpu.ioWait, m.cpu.ioWait)
	ticks := busy + ioWait + increase(before.cpu.idle, m.cpu.idle)
	if before.cpu.cpus == 0 || ticks == 0 {
		return nil
	}
	percent := func(part uint64) uint32 { return uint32(math.Round(100 * float64(part) / float64(ticks))) }
	perSecond := func(from, to uint64) uint64 {
		return uint64(float64(increase(from, to)) / now.Sub(before.at).Seconds())
	}
	memory := m.readTable("proc/meminfo")
	bytes := func(name string) uint64 { return column(memory[name], 0) << 10 }
	m.load = &metav1.MachineLoad{
		Cpus: m.cpu.cpus, CpuBusyPercent: percent(busy), CpuIoWaitPercent: percent(ioWait),
		MemoryBytes: bytes("MemTotal"), MemoryUsedBytes: increase(bytes("MemAvailable"), bytes("MemTotal")),
		SwapUsedBytes: increase(bytes("SwapFree"), bytes("SwapTotal")),
	}
	for name, to := range m.traffic {
		if from, ok := before.traffic[name]; ok {
			m.load.ReceivedBytesPerSecond += perSecond(from.received, to.received)
			m.load.SentBytesPerSecond += perSecond(from.sent, to.sent)
		}
	}
	return m.load
}

// increase returns to minus from, or 0 if a counter has gone back. That of I/O wait can, and so can those of a card that is reset.
func increase(from, to uint64) uint64 { return to - min(from, to) }

func (m *loadMeter) readCPU() (out cpuTimes) {
	const user, nice, system, idle, ioWait, irq, softIRQ, steal = 0, 1, 2, 3, 4, 5, 6, 7 // user and nice include guests
	rows := m.readTable("proc/stat")
	for name := range rows {
		if name != "cpu" && strings.HasPrefix(name, "cpu") {
			out.cpus++
		}
	}
	for _, i := range []int{user, nice, system, irq, softIRQ, steal} {
		out.busy += column(rows["cpu"], i)
	}
	out.idle = column(rows["cpu"], idle)
	out.ioWait = column(rows["cpu"], ioWait)
	return out
}

// readTraffic returns the counters of the network cards by name. A bond, a bridge or a VLAN would count their bytes again.
// A container has no card, and gets all interfaces except loopback.
func (m *loadMeter) readTraffic() map[string]traffic {
	const received, sent = 0, 8
	cards, all := map[string]traffic{}, map[string]traffic{}
	for name, row := range m.readTable("proc/net/dev") {
		if name == "lo" || strings.Contains(row, "|") { // the headings have bars
			continue
		}
		all[name] = traffic{column(row, received), column(row, sent)}
		if _, err := fs.Stat(m.root, "sys/class/net/"+name+"/device"); err == nil {
			cards[name] = all[name]
		}
	}
	if len(cards) == 0 {
		return all
	}
	return cards
}

// readTable returns the rest of each line of a file by its first word, which ends at a space or a colon. It is empty if the
// file cannot be read.
func (m *loadMeter) readTable(file string) map[string]string {
	content, _ := fs.ReadFile(m.root, file)
	rows := map[string]string{}
	for line := range strings.Lines(string(content)) {
		line = strings.TrimSpace(line)
		if end := strings.IndexAny(line, " :"); end > 0 {
			rows[line[:end]] = line[end+1:]
		}
	}
	return rows
}

// column returns a number of a row, or 0 if it has none there.
func column(row string, i int) uint64 {
	words := strings.Fields(row)
	if i >= len(words) {
		return 0
	}
	n, _ := strconv.ParseUint(words[i], 10, 64)
	return n
}
