//go:build e2e

package faults

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/buckettest"
	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
)

const (
	chainVolumeSize = 24 * e2e.MiB
	// chainPiece is the size and alignment of a write. It divides the chunk size, so each write is atomic.
	chainPiece = 64 << 10
	// chainUnmapEvery makes every seventh write an UNMAP.
	chainUnmapEvery = 7
	// fewWritesBytes bounds the transfer for fewWrites: one extent for each, and the indexes.
	fewWrites      = 10
	fewWritesBytes = fewWrites*256<<10 + e2e.MiB
)

// writeChain is a sequence of dependent writes to three volumes: each is sent when the one before it is acknowledged.
// Position and data follow from the write's number, so the content after any prefix of the chain can be computed.
type writeChain struct {
	// id distinguishes the writes of this chain from those in base.
	id    uint64
	base  [3][]byte
	acked atomic.Uint64
}

// step returns write n, counting from 1. The data of an UNMAP is zeroes.
func (c *writeChain) step(n uint64) (lun, offset int, data []byte) {
	r := rand.New(rand.NewPCG(c.id, n))
	lun = int(n % 3)
	offset = r.IntN(chainVolumeSize/chainPiece) * chainPiece
	data = make([]byte, 0, chainPiece)
	if n%chainUnmapEvery == 0 {
		return lun, offset, data[:chainPiece]
	}
	data = binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(data, c.id), n)
	for len(data) < chainPiece {
		data = binary.LittleEndian.AppendUint64(data, r.Uint64())
	}
	return lun, offset, data
}

// drillSessions logs in to the three volumes.
type drillSessions [3]*initiator.Session

func (s *drillSite) login(suffix string) (all drillSessions) {
	for lun := range all {
		var err error
		all[lun], _, err = e2e.Login(s.t, s.cl.Portals[0], drillTarget+suffix, fmt.Sprint(drillTarget, "-host", lun), uint16(lun))
		e2e.Must(s.t, err)
	}
	return all
}

func (all drillSessions) logout(ctx context.Context) {
	for _, s := range all {
		s.Logout(ctx)
	}
}

// start continues the chain up to write last, or until a write fails. The channel receives the outcome.
func (c *writeChain) start(s *drillSite, last uint64) <-chan error {
	ctx := s.t.Context()
	sessions := s.login("")
	done := make(chan error, 1)
	go func() {
		var err error
		for n := c.acked.Load() + 1; n <= last && err == nil; n++ {
			lun, offset, data := c.step(n)
			err = e2e.Retry(func() error {
				if n%chainUnmapEvery == 0 {
					return sessions[lun].Unmap(ctx, uint64(offset/512), chainPiece/512)
				}
				return sessions[lun].Write(ctx, uint64(offset/512), 512, data)
			})
			if err == nil {
				c.acked.Store(n)
			}
			time.Sleep(time.Millisecond)
		}
		sessions.logout(ctx)
		if err != nil && ctx.Err() == nil {
			s.t.Logf("chain %d ends after %d writes: %v", c.id, c.acked.Load(), err)
		}
		done <- err
	}()
	return done
}

// advance waits for n more writes, and returns the number of the last acknowledged one.
func (c *writeChain) advance(t *testing.T, n uint64) uint64 {
	goal := c.acked.Load() + n
	e2e.Eventually(t, "more writes", func() bool { return c.acked.Load() >= goal })
	return c.acked.Load()
}

// backUpDuring continues the chain up to write last, and starts a backup after write least. It returns the backup's id,
// and the last write that it may hold.
func (c *writeChain) backUpDuring(s *drillSite, least, last uint64) (backup string, most uint64) {
	writing := c.start(s, last)
	e2e.Eventually(s.t, "more writes", func() bool { return c.acked.Load() >= least })
	backup = s.backUp()
	most = min(c.acked.Load()+1, last)
	e2e.Must(s.t, <-writing)
	return backup, most
}

// prefix reads the volumes, which must hold exactly the first n writes, with least <= n <= most. It returns a new chain
// that starts from that content.
func (c *writeChain) prefix(s *drillSite, suffix string, least, most uint64) *writeChain {
	s.t.Helper()
	sessions := s.login(suffix)
	next := &writeChain{id: c.id + 1}
	defer sessions.logout(s.t.Context())
	var want [3][]byte
	var last uint64
	for lun, session := range sessions {
		got := make([]byte, chainVolumeSize)
		for at := 0; at < len(got); at += e2e.MiB {
			e2e.Must(s.t, e2e.Retry(func() error { return session.Read(s.t.Context(), uint64(at/512), 512, got[at:at+e2e.MiB]) }))
		}
		for piece := range slices.Chunk(got, chainPiece) {
			if binary.LittleEndian.Uint64(piece) == c.id {
				last = max(last, binary.LittleEndian.Uint64(piece[8:]))
			}
		}
		next.base[lun] = got
		want[lun] = make([]byte, chainVolumeSize)
		copy(want[lun], c.base[lun])
	}
	// The last write may be an UNMAP, which leaves no number.
	for n := uint64(0); n <= min(last+1, most); n++ {
		if n > 0 {
			lun, offset, data := c.step(n)
			copy(want[lun][offset:], data)
		}
		if n >= max(least, last) && slices.EqualFunc(want[:], next.base[:], bytes.Equal) {
			s.t.Logf("the volumes hold the first %d of %d writes of chain %d", n, c.acked.Load(), c.id)
			return next
		}
	}
	s.t.Fatalf("the volumes do not hold the first %d to %d writes of chain %d; the last one found is %d", least, most, c.id, last)
	return nil
}

// stallDownloads lets the site download from the packs of only one volume. The channel is closed when it has both
// done that and been stalled.
func (s *drillSite) stallDownloads(family string) <-chan struct{} {
	var passed, stalled, closed atomic.Bool
	both := make(chan struct{})
	s.proxy.SetHook(func(r buckettest.Request) (action buckettest.Action) {
		switch {
		case !strings.Contains(r.Name, "/data/"):
		case strings.Contains(r.Name, family):
			passed.Store(true)
		default:
			stalled.Store(true)
			action = buckettest.SlowDown
		}
		if passed.Load() && stalled.Load() && !closed.Swap(true) {
			close(both)
		}
		return action
	})
	return both
}

// TestFaultStandbyDrill loses the first site under dependent writes, while the standby has applied only part of a
// backup. It promotes the standby, and fails back when the first site returns. The long version then destroys the first
// site with its disks, and fails back to a new cluster.
func TestFaultStandbyDrill(t *testing.T) {
	bucket := newSharedBucket(t)
	first, second := bucket.newSite(t), bucket.newSite(t)
	first.createVolumes(chainVolumeSize)
	identities := first.identities()
	chain := &writeChain{id: 1}
	chain.backUpDuring(first, 600, 700)
	second.run("standby create --volumes %s --wait", drillVolumes)
	second.refused("target map "+second.cl.Target+" --lun 1 --volume data", "standby")
	second.refused("volume bind data --to "+drillTarget, "standby")
	if targets := second.run("target list"); strings.Count(targets, "iqn.") != 1 {
		t.Errorf("the refused bind has left a target:\n%s", targets)
	}

	// With about 400 writes between the two backups, only a quarter of the first one's packs would be in use. The failback
	// could then upload that quarter again, beside its changes.
	const least = 720
	complete, most := chain.backUpDuring(first, least, 920)
	writing := chain.start(first, 1<<62)
	second.awaitApplied(complete)
	second.run("standby test %s --suffix -test", drillVolumes)
	second.export("-test")
	chain.prefix(second, "-test", least, most)

	partial := second.stallDownloads(strings.Fields(identities)[0])
	chain.advance(t, 50)
	first.backUp()
	select {
	case <-partial:
	case <-time.After(time.Minute):
		t.Fatal("the standby does not apply the next backup")
	}
	chain.advance(t, 50)
	e2e.Must(t, first.cl.KillAll())
	<-writing
	second.proxy.SetHook(buckettest.Always(buckettest.SlowDown)) // a promotion needs no repository
	if got := second.promote(""); got != complete || second.identities() != identities {
		t.Fatalf("promoted backup %s with the identities %s, want %s with %s", got, second.identities(), complete, identities)
	}
	second.proxy.SetHook(nil)
	second.run("cluster recover --apply --wait")
	chain = chain.prefix(second, "", least, most)

	e2e.Must(t, first.cl.Restart(t.Context()))
	chain = failBack(t, chain, second, first)
	loseDisks(t, bucket, chain, first, second)
}

// failBack returns the volumes to a site that has writes of its own, and checks that only the changes are uploaded.
func failBack(t *testing.T, chain *writeChain, from, to *drillSite) *writeChain {
	e2e.Must(t, <-chain.start(from, fewWrites))
	from.proxy.ResetCounters()
	from.backUp()
	if sent := from.proxy.Counters().BytesWritten; sent > fewWritesBytes {
		t.Errorf("%d writes caused an upload of %d bytes", fewWrites, sent)
	}
	to.refused("standby create --volumes "+drillVolumes, "have not logged out") // the site died under its hosts
	volumes := strings.Split(drillVolumes, ",")
	for _, volume := range volumes {
		to.run("target unmap %s %s --yes", drillTarget, volume)
	}
	to.refused("standby create --volumes "+drillVolumes, "--replace-local")
	to.run("standby create --volumes %s --replace-local --wait", drillVolumes)
	e2e.Must(t, <-chain.start(from, 2*fewWrites))
	from.backUp()
	to.promote("--wait")
	for lun, volume := range volumes {
		to.run("target map %s %s --lun %d", drillTarget, volume, lun)
	}
	e2e.Says(t, to.run("volume snapshot list data"), "before-")
	return chain.prefix(to, "", 2*fewWrites, 2*fewWrites)
}

// loseDisks makes the second site the standby again, destroys the first, and fails back to a new cluster.
func loseDisks(t *testing.T, bucket *sharedBucket, chain *writeChain, first, second *drillSite) {
	e2e.Must(t, <-chain.start(first, fewWrites))
	first.backUp()
	second.proxy.ResetCounters()
	second.run("standby create --volumes %s --wait", drillVolumes)
	if received := second.proxy.Counters().BytesRead; received > fewWritesBytes {
		t.Errorf("%d writes caused a download of %d bytes", fewWrites, received)
	}
	writing := chain.start(first, 1<<62)
	least := chain.advance(t, 200)
	second.awaitApplied(first.backUp())
	chain.advance(t, 200)
	first.run("backup create %s", drillVolumes)
	first.destroy()
	<-writing
	second.promote("")
	chain = chain.prefix(second, "", least, chain.acked.Load()+1)

	e2e.Must(t, <-chain.start(second, 100))
	second.backUp()
	rebuilt := bucket.newSite(t)
	rebuilt.refused("standby create --volumes "+drillVolumes, "--cluster")
	rebuilt.run("standby create --volumes %s --cluster %s --wait", drillVolumes, second.clusterID())
	rebuilt.promote("--wait")
	rebuilt.export("")
	chain.prefix(rebuilt, "", 100, 100)
}
