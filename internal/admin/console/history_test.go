package console

import (
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

var historyStart = time.Unix(1e9, 0)

func volumeStats(id uint64, reads float64) *metav1.NamedFigures {
	return &metav1.NamedFigures{Id: id, Figures: &metav1.Figures{ReadsPerSecond: reads, P99Us: uint64(reads)}}
}

// TestSeries: an idle volume has zeroes, a time without samples is a gap, and a long step has the mean rate and the highest latency.
func TestSeries(t *testing.T) {
	var h statsHistory
	for i, list := range [][]*metav1.NamedFigures{{volumeStats(1, 10)}, {}, nil, {volumeStats(1, 50)}} {
		if list != nil {
			h.Add(&metav1.ShowFiguresReply{Volumes: list}, historyStart.Add(time.Duration(i)*sampleEvery-time.Duration(i)*time.Millisecond))
		}
	}
	now := historyStart.Add(3 * sampleEvery)
	if s := h.Series(seriesKey{"volume", 1}, lastMinutes, now); len(s) != 4 || s[0][statReads] != 10 || s[1][statReads] != 0 || s[2] != nil || s[3][statReads] != 50 {
		t.Fatal(s)
	}
	if s := h.Series(seriesKey{"volume", 1}, lastDay, now); len(s) != 1 || s[0][statReads] != 20 || s[0][statP99] != 50 {
		t.Fatal(s)
	}
	now = historyStart.Add(10*time.Minute + 3*sampleEvery) // the same slot again
	h.Add(&metav1.ShowFiguresReply{Volumes: []*metav1.NamedFigures{volumeStats(1, 7)}}, now)
	if s := h.Series(seriesKey{"volume", 1}, lastMinutes, now); len(s) != 300 || s[0] != nil || s[299][statReads] != 7 {
		t.Fatal(s)
	}
}

// TestBusiest: the number of volumes is bounded, and a busy one takes the place of the quietest.
func TestBusiest(t *testing.T) {
	var h statsHistory
	var all []*metav1.NamedFigures
	for id := range uint64(historyVolumesMax + 5) {
		all = append(all, volumeStats(id, float64(3000-id)))
	}
	h.Add(&metav1.ShowFiguresReply{Volumes: all}, historyStart)
	h.Add(&metav1.ShowFiguresReply{Volumes: append([]*metav1.NamedFigures{volumeStats(9999, 1e5)}, all...)}, historyStart.Add(sampleEvery))
	if len(h.series) != historyVolumesMax+1 || h.series[seriesKey{"volume", 9999}] == nil || h.series[seriesKey{"volume", historyVolumesMax - 1}] != nil {
		t.Fatal(len(h.series))
	}
}

func machineLoad(busy uint32) *metav1.ShowFiguresReply {
	return &metav1.ShowFiguresReply{Machines: []*metav1.MachineFigures{{Id: "id1", Load: &metav1.MachineLoad{
		Cpus: 8, CpuBusyPercent: busy, CpuIoWaitPercent: 3, MemoryBytes: 64 << 30, MemoryUsedBytes: 5 << 30, SwapUsedBytes: 1 << 20,
		ReceivedBytesPerSecond: 120e6, SentBytesPerSecond: 240e6,
	}}}}
}

// TestLoad: a machine that does not report has a gap, which does not lower the mean, and it is forgotten after a day.
func TestLoad(t *testing.T) {
	var h statsHistory
	for i, f := range []*metav1.ShowFiguresReply{machineLoad(10), {}, machineLoad(50)} {
		h.Add(f, historyStart.Add(time.Duration(i)*sampleEvery))
	}
	now := historyStart.Add(2 * sampleEvery)
	if s, _ := h.Load("id1", lastMinutes, now); len(s) != 3 || s[0][loadBusy] != 10 || s[1] != nil || s[2][loadBusy] != 50 {
		t.Error(s)
	}
	if s, _ := h.Load("id1", lastDay, now); len(s) != 1 || s[0][loadBusy] != 30 || s[0][loadSent] != 240e6 {
		t.Error(s)
	}
	h.Add(&metav1.ShowFiguresReply{}, now.Add(25*time.Hour))
	if len(h.loads) > 0 {
		t.Error("the machine is kept")
	}
}

func TestMachineCharts(t *testing.T) {
	f := newFake(t)
	f.reply("ClusterStatus", `machines {id: "id1" name: "m1" state: "up" supervised: true} machines {id: "id2" name: "m2" state: "up" supervised: true}
		machines {id: "id3" name: "m3" state: "up"}`)
	f.c.history.Add(machineLoad(40), time.Now())
	f.see("/machine?name=m1&range=day", "", "CPU (8 threads) busy 40 %", "I/O wait 3 %", "used 5 GiB", "swap 1 MiB peak 1 MiB 64 GiB", "received 120", "sent 240", "!no charts")
	f.see("/machine?name=m2", "", "no charts", "after a few seconds")
	f.see("/machine?name=m3", "", "no charts", "They need ashlar machine run")
}
