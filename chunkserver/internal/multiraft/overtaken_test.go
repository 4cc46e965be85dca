package multiraft

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/apply"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// delayedPort calls a function before each request for blocks is sent.
type delayedPort struct {
	Transport
	before *func()
}

func (p delayedPort) ReadBlocks(
	ctx context.Context, to layout.ChunkserverID, id layout.CopysetID, ch layout.ChunkID, off, length uint32, from uint64,
) (apply.Copy, error) {
	(*p.before)()
	return p.Transport.ReadBlocks(ctx, to, id, ch, off, length, from)
}

// TestRepairOvertakenByWrite: a host overwrites a block while the leader repairs it for a read. The followers send the new
// block, so the repair has nothing left to do, and the read must not fail.
func TestRepairOvertakenByWrite(t *testing.T) {
	for name, leaderLag := range map[string]time.Duration{"all have applied it": 0, "the leader applies it last": 200 * time.Millisecond} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				before := func() {}
				c := newCluster(t, 3, func(cfg *Config) {
					cfg.Transport = delayedPort{cfg.Transport, &before}
				})
				c.found(1, 2, 3)
				c.retry(c.command(0, 7))
				c.equal(1, 2, 3)
				lead := c.leader()
				g := c.group(lead)
				c.checkpointed(lead)
				c.damage(lead, 7)

				written := g.Applied() + 1
				overwrite := sync.OnceFunc(func() {
					go func() {
						_ = g.Own(c.ctx(), func(*blockstore.Copyset) error { // it only delays the applier
							time.Sleep(leaderLag)
							return nil
						})
					}()
					go c.propose(lead, c.command(0, 8))
				})
				before = func() {
					overwrite()
					c.until("the write", func() bool {
						return c.group(lead%3+1).Applied() >= written && c.group((lead+1)%3+1).Applied() >= written
					})
				}

				c.leader()
				_, r := c.read(lead, 0)
				err := c.servers[lead].host.Repair(c.ctx(), g, checksumError(t, r.Err))
				if err != nil {
					t.Errorf("the read gets a medium error: %v", err)
				}
				time.Sleep(leaderLag)
				c.mustRead(0, 8)
			})
		})
	}
}

// TestRepairDoesNotWaitForLogSearch: the copy of a lagging replica starts a search of a long log on a hard disk. Another replica
// then sends a good copy, which must end the repair.
func TestRepairDoesNotWaitForLogSearch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var slow atomic.Uint64
		c := &twinTest{}
		c.cluster = newCluster(t, 3, func(cfg *Config) {
			cfg.RetainBytes = 1 << 30
			cfg.Transport = twinPort{cfg.Transport, &slow}
		})
		c.undated = true
		c.found(1, 2, 3)
		c.chunk = c.command(0, 0).Chunk
		c.lead = c.leader()
		c.behind, c.other = c.lead%3+1, (c.lead+1)%3+1
		slow.Store(uint64(c.lead))
		c.write(0, twin(1))
		c.equal(1, 2, 3)
		c.cutOff(true)
		for range 2000 {
			c.retry(c.command(1, 9))
		}
		c.spoil(twin(1), c.other)

		var seeks atomic.Bool
		c.servers[c.other].logFault = func(op vfstest.Op) vfstest.Fault {
			if op.Kind == vfstest.OpReadAt && seeks.Load() {
				time.Sleep(5 * time.Millisecond)
			}
			return vfstest.Fault{}
		}
		c.forgetDates()
		seeks.Store(true)

		start := time.Now()
		require(t, c.repair(c.other, 0))
		if took := time.Since(start); took > 2*time.Second {
			t.Errorf("the repair of one block took %v", took)
		}
	})
}
