package multiraft

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// TestSuspendedLeader: the machine of a leader is suspended while another one is elected and takes a write. When it goes on it has a read
// in its socket, and does not serve it by its old lease: Config.Clock has gone on.
func TestSuspendedLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		now := func() time.Duration { return time.Since(began) + time.Hour }
		var asleep [4]atomic.Int64 // since when the machine sleeps, 0: it runs
		c := newCluster(t, 3, func(cfg *Config) {
			since := &asleep[cfg.Self]
			cfg.Clock = func() time.Duration {
				if at := since.Load(); at != 0 {
					return time.Duration(at)
				}
				return now()
			}
			cfg.QuietTicks = 0
		})
		c.found(1, 2, 3)
		c.retry(c.command(0, 1))
		c.mustRead(0, 1)
		old := c.leader()
		c.net.isolate(old, true)
		asleep[old].Store(int64(now()))
		next := c.leader(old)
		c.until("a write elsewhere", func() bool { return c.propose(next, c.command(0, 2)).Status == Done })
		if _, r := c.read(old, 0); !served(r) {
			t.Fatalf("the lease was over before the machine slept: %+v", r)
		}
		asleep[old].Store(0)
		if v, r := c.read(old, 0); served(r) {
			t.Errorf("the leader of before reads %d", v)
		}
	})
}
