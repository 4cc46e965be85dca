package moves

import (
	"math"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/qos"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
)

// TestPaceConverges runs rounds against a host that writes distinct blocks of 4 KiB. Rates are in MiB/s.
func TestPaceConverges(t *testing.T) {
	const mib = 1 << 20
	const size = 64 << 30
	for _, c := range []struct {
		name       string
		host, move float64
		slowed     bool
	}{
		{"idle", 0, 200, false},
		{"a slow host", 50, 200, false},
		{"equal rates", 200, 200, true},
		{"a fast host", 2000, 200, true},
		{"a move below the lowest bandwidth limit", 100, 2, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			var p pace
			var limit qos.Limit
			bytes := float64(size)
			for rounds := 0; !p.caughtUp; rounds++ {
				if rounds > 60 {
					t.Fatalf("%.0f bytes are left, with the limit %+v", bytes, limit)
				}
				took := 0.02 + bytes/(c.move*mib)
				rate := c.host * mib
				if limit.BytesPerSecond > 0 {
					rate = min(rate, float64(limit.BytesPerSecond))
				}
				if limit.IOPS > 0 {
					rate = min(rate, float64(limit.IOPS)*4096)
				}
				limit = p.round(uint64(bytes), time.Duration(took*float64(time.Second)), limit)
				bytes = min(rate*took, size)
			}
			if last := bytes / (c.move * mib); last > roundShort.Seconds() || limit.Limited() != c.slowed {
				t.Errorf("the last round takes %.2f s, with the limit %+v", last, limit)
			}
		})
	}
}

// TestVariationIsNoProgress: rounds that alternate between two sizes never end, although every other one shrinks.
func TestVariationIsNoProgress(t *testing.T) {
	var p pace
	var limit qos.Limit
	for round := range 6 {
		limit = p.round(uint64(60+round%2*40)<<20, time.Second, limit)
	}
	if !limit.Limited() {
		t.Error("the hosts are not slowed")
	}
}

// TestFinalRoundsDoNotPause: at the lowest backup share, a round that pauses takes a second however small it is. A host
// that the move can easily follow is not slowed for that.
func TestFinalRoundsDoNotPause(t *testing.T) {
	const host, move = 4 << 20, 200 << 20 // bytes per second
	var p pace
	bytes := float64(1 << 30)
	for !p.caughtUp {
		took := 0.02 + bytes/move
		if !p.final {
			took = math.Ceil(10 * took)
		}
		if limit := p.round(uint64(bytes), time.Duration(took*float64(time.Second)), qos.Limit{}); limit.Limited() {
			t.Fatalf("the limit is %+v after a round of %.0f bytes", limit, bytes)
		}
		bytes = host * took
	}
}

func TestFailedSwitchesSlowTheHosts(t *testing.T) {
	var p pace
	quick := p.pauseMax()
	p.switches = 2
	if limit := p.round(8<<20, 100*time.Millisecond, qos.Limit{}); limit.BytesPerSecond != 40<<20 {
		t.Errorf("the limit is %+v, want half the rate of the round", limit)
	}
	p.switches = quickSwitches
	if p.pauseMax() <= quick {
		t.Error("later switches get no more time")
	}
}

func TestExchangesExpire(t *testing.T) {
	lost, young := snapshots.Exchange{Copyset: 1, ID: 1}, snapshots.Exchange{Copyset: 1, ID: 2}
	e := exchanges{lost: time.Now().Add(-exchangeLife)}
	before := time.Now().Add(-time.Second)
	if e.update(map[snapshots.Exchange]bool{lost: true, young: true}, before) {
		t.Error("an expired exchange, or one that appeared during the wait, delays the switch")
	}
	if !e.update(map[snapshots.Exchange]bool{lost: true, young: true}, time.Now()) {
		t.Error("an exchange that a host may retry does not delay the switch")
	}
	if e.update(map[snapshots.Exchange]bool{lost: true}, time.Now()) || len(e) != 1 {
		t.Errorf("an acknowledged exchange is still there: %v", e)
	}
}
