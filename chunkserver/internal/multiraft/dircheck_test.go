package multiraft

import (
	"testing"
	"testing/synctest"
	"time"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// quietFor is for how long nothing is to happen.
const quietFor = 40 * testTick

// TestDoubt: without a metaserver a copyset goes on as soon as all of its voters are there, although each may be an older copy. When one is away
// it waits until a metaserver has taken the directories.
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

// TestOlderDirectory: a write that two of three peers have stored is there when one of them comes back with an older copy of its disk, without
// a metaserver. The third has never heard of the write.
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
		time.Sleep(quietFor) // they would elect each other
		c.start(2)
		c.mustRead(0, 2)
	})
}
