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
