package multiraft

import (
	"testing"
	"testing/synctest"
	"time"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// quietFor is how long a test waits to see that nothing happens.
const quietFor = 40 * testTick

// TestDoubt: without a metaserver, a copyset resumes once all its voters are up, although each might be a stale copy. If one is
// down, it waits until a metaserver confirms the directories.
func TestDoubt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		doubt := false
		c := newCluster(t, 3, func(cfg *Config) { cfg.DirUnconfirmed = doubt })
		c.found(1, 2, 3)
		c.retry(c.command(0, 1))
		doubt = true
		all := []layout.ChunkserverID{1, 2, 3}
		for _, id := range all {
			c.halt(id)
		}
		for _, id := range all {
			c.start(id)
		}
		c.retry(c.command(0, 2))
		c.mustRead(0, 2)
		for _, id := range all {
			c.halt(id)
		}
		c.start(1)
		c.start(2)
		for end := time.Now().Add(quietFor); time.Now().Before(end); time.Sleep(testTick) {
			if c.group(1).Leading() || c.group(2).Leading() {
				t.Fatal("two peers elected one of them, and the third may have what they lack")
			}
		}
		c.servers[1].host.ConfirmDir()
		c.servers[2].host.ConfirmDir()
		c.mustRead(0, 2)
	})
}

// TestOlderDirectory: a write that two of three peers have stored survives when one of them restarts with a stale copy of its disk,
// without a metaserver. The third peer never received the write.
func TestOlderDirectory(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		doubt := false
		c := newCluster(t, 3, func(cfg *Config) { cfg.DirUnconfirmed = doubt })
		c.found(1, 2, 3)
		c.retry(c.command(0, 1))
		c.equal(1, 2, 3)
		c.halt(1)
		older := &server{id: 1, dir: "log", fs: c.servers[1].fs.Crash(nil), index: c.servers[1].index.CrashClone(pebblevfs.CrashCloneCfg{})}
		c.start(1)
		c.halt(3)
		c.retry(c.command(0, 2))
		c.halt(1)
		c.halt(2)
		doubt = true
		c.servers[1] = older
		c.start(1)
		c.start(3)
		time.Sleep(quietFor) // long enough for the two to elect a leader, if they could
		c.start(2)
		c.mustRead(0, 2)
	})
}
