package scenario

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

// In these tests 100 copysets catch up over a link that is slower than the disks.

// missedBytes is what the third chunkserver misses.
const missedBytes = 256 * mib

// slowReturn is a cluster whose third chunkserver has returned behind a slow port.
type slowReturn struct {
	*rack
	host     *testcluster.Host
	returned *testcluster.Chunkserver
	rate     simnet.Rate
	began    time.Time
}

func newSlowReturn(t *testing.T, rate simnet.Rate) *slowReturn {
	r := newRack(t, "open chunkservers=3 metaservers=1 gateways=1 workers=0 disk=16GiB metaserver.copysets-per-chunkserver=100")
	r.run("volume create db --size %d --chunk-size 1MiB", missedBytes)
	s := &slowReturn{rack: r, host: r.Attach("db"), returned: r.Chunkservers[2], rate: rate}
	r.healthy()
	s.returned.Stop()
	(&absence{rack: r, host: s.host, size: missedBytes, times: 1}).overwrite()
	time.Sleep(5 * time.Second) // so that no host throttles the catch-up
	r.Machines[2].Port().SetRate(rate)
	s.began = time.Now()
	s.returned.Start()
	return s
}

// needed returns the time that the link needs for so many bytes.
func (s *slowReturn) needed(bytes int64) time.Duration {
	return time.Duration(float64(8*bytes) / float64(s.rate) * float64(time.Second))
}

// carried returns the bytes that have passed the link.
func (s *slowReturn) carried() int64 {
	_, received := s.Machines[2].Port().Bytes()
	return received
}

// watch calls each until the returned disk has the missed data. It checks the time, the bytes on the link, and that the
// leaders read little ahead of the link. What they have read is in their memory.
func (s *slowReturn) watch(written *int64, each func()) {
	s.t.Helper()
	leaders := slices.DeleteFunc(slices.Clone(s.Chunkservers[:2]), func(c *testcluster.Chunkserver) bool { return !c.Running() })
	waiting := func() (n int64) {
		for _, c := range leaders {
			n += s.chunkserverMetric(c, "disk_read_bytes_total")
		}
		return n - s.carried()
	}
	s.returned.AwaitReady()
	before := waiting()
	ahead := int64(0)
	limit := s.needed(missedBytes)*5/4 + 5*time.Second
	for s.chunkserverMetric(s.returned, "used_bytes") < missedBytes && time.Since(s.began) < 2*limit {
		each()
		ahead = max(ahead, waiting()-before)
	}
	took := time.Since(s.began)
	time.Sleep(5 * time.Second) // for duplicates that are still queued

	s.t.Logf("%d MiB on the link for %d MiB in %v (%v are needed); leaders were up to %d MiB ahead", s.carried()/mib,
		(missedBytes+*written)/mib, took.Round(time.Millisecond), s.needed(missedBytes).Round(time.Millisecond), ahead/mib)
	if s.carried() > (missedBytes+*written)*6/5 || took > limit {
		s.t.Error("the catch-up has wasted the link")
	}
	if most := min(int64(s.rate)/8, 64*mib) + 8*mib; ahead > most {
		s.t.Errorf("the leaders have read %d bytes ahead of the link", ahead)
	}
	if raftSnapshots(s.returned) > 0 {
		s.t.Error("the replica has caught up by raft snapshots")
	}
}

// TestCatchUpOverSlowLink: the link carries the missed data once, at its full rate, and does not count as bad.
func TestCatchUpOverSlowLink(t *testing.T) {
	long(t)
	for _, rate := range []simnet.Rate{100 * simnet.Mbit, 1000 * simnet.Mbit} {
		t.Run(fmt.Sprint(rate/simnet.Mbit, "Mbit"), func(t *testing.T) {
			sizedScenario(t, missedBytes, func(t *testing.T) {
				s := newSlowReturn(t, rate)
				s.watch(new(int64), func() { time.Sleep(100 * time.Millisecond) })
				for _, c := range s.Chunkservers {
					if strings.Contains(c.Log(), "stepped down") {
						t.Errorf("a leader on %s has stepped down", c.Name)
					}
				}
				s.healthy()
			})
		})
	}
}

// TestCatchUpAfterSecondFailure: another chunkserver fails, so that every write waits for the catch-up of its copyset. That
// copyset comes first.
func TestCatchUpAfterSecondFailure(t *testing.T) {
	long(t)
	sizedScenario(t, missedBytes, func(t *testing.T) {
		s := newSlowReturn(t, 100*simnet.Mbit)
		time.Sleep(3 * time.Second)
		s.Chunkservers[1].Kill()
		var written int64
		var slowest time.Duration
		s.watch(&written, func() {
			began := time.Now()
			_, err := s.host.WriteAt(make([]byte, 4096), written/4096*37%(missedBytes/mib)*mib)
			must(t, err)
			written += 4096
			slowest = max(slowest, time.Since(began))
			time.Sleep(100 * time.Millisecond)
		})
		t.Logf("the slowest of %d writes took %v", written/4096, slowest)
		if slowest > 5*time.Second {
			t.Error("a write has waited for the catch-up of other copysets")
		}
	})
}

// TestCatchUpBesideHost: all ports are slow, so that a host's small and large writes share them with the catch-up.
func TestCatchUpBesideHost(t *testing.T) {
	long(t)
	sizedScenario(t, missedBytes, func(t *testing.T) {
		s := newSlowReturn(t, 100*simnet.Mbit)
		s.SetRate(s.rate)
		var written, writes int64
		var slowest time.Duration
		s.watch(&written, func() {
			data := make([]byte, 4096<<(writes%2*5))
			began := time.Now()
			_, err := s.host.WriteAt(data, writes*37%(missedBytes/mib)*mib)
			must(t, err)
			written += int64(len(data))
			writes++
			slowest = max(slowest, time.Since(began))
			time.Sleep(500 * time.Millisecond)
		})
		t.Logf("the slowest of %d writes took %v", writes, slowest)
		if slowest > 1500*time.Millisecond {
			t.Error("the catch-up has starved the host")
		}
	})
}
