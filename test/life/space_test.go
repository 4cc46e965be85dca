package life

import (
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

const (
	// smallDisks are settings with which a disk holds 11 MiB of data.
	smallDisks = " chunkserver.capacity-bytes=16777216 chunkserver.reserve-bytes=4194304"
	// largeDisk is the capacity of a disk that a remedy adds.
	largeDisk = 1 << 30
	// largeSize is the size of a volume that can fill a pool of small disks.
	largeSize = "24MiB"
	// fillBlocks is the length of the writes that fill a volume. Each leader may overshoot by one write, so that has to be a
	// small part of the margin, as on a real disk. The margin of these disks is 1 MiB instead of 256 MiB.
	fillBlocks = 16
)

func isLarge(v *metav1.Volume) bool { return blocksIn(v.GetSize()) > smallBlocksMax }

// learnSpace notes whether volumes may fill the disks. Only large ones can, also while they are being deleted.
func (l *life) learnSpace(all *listing) {
	large := slices.ContainsFunc(slices.Concat(all.volumes, all.trash), isLarge)
	l.hasLarge = large || l.hasLarge && all.deleting > 0
	mark(&l.crowded, l.hasLarge)
	l.everFull = l.everFull || l.hasLarge || !l.filled.IsZero()
}

// fillPool lets a host fill the disks. It then overwrites its data, while the administrator may try to move the volume.
func (g *generator) fillPool() {
	if slices.ContainsFunc(g.seen.volumes, isLarge) {
		return
	}
	if g.features["moves"] {
		g.addSecondPool()
	}
	name := g.newName("large")
	g.ashlar("volume create %s --size %s --chunk-size 256KiB --pool default", name, largeSize)
	g.step("io fill %s", name)
	g.step("pause 3s")
	if g.features["moves"] {
		g.step("latency 30ms")
		g.ashlar("volume move %s --pool %s", name, g.pools[len(g.pools)-1])
	}
	for range 4 + g.rnd.IntN(8) {
		g.step("io write %s %d 20", name, smallBlocksMax+g.rnd.IntN(4*smallBlocksMax))
	}
	for range g.rnd.IntN(3) {
		g.addDisk()
	}
}

// fill writes a volume from its start, until there is no space. It ends early with a write that continues in the background.
func (l *life) fill(v *volume, h *host) {
	for block := 0; block+fillBlocks <= blocksIn(v.listed.GetSize()); block += fillBlocks {
		o := h.begin(l.journal.newWrite(block, fillBlocks))
		if !endsWithin(checkpointWait+pauseMax, h.requested) {
			return
		}
		if isNoSpace(o.err) {
			l.count("pool filled by a host")
		}
		if o.err != nil {
			l.note("wrote %d blocks", block)
			return
		}
	}
}

// deleteLargeVolumes saves the CPU time that the next incident would need to read them.
func (g *generator) deleteLargeVolumes() {
	for _, v := range those(g.seen.volumes, isLarge) {
		g.ashlar("volume unbind %s --yes", v.GetName())
		g.ashlar("volume delete %s --with-snapshots --now", v.GetName())
	}
}

// freeSpace follows the remedy for disks that volumes have filled. The hosts trim the large volumes, after a check of
// their data. If that is not enough, the zone gets another disk.
func (l *life) freeSpace(a *metav1.Alarm) (acted bool) {
	if !lately(l.crowded) {
		return false
	}
	for _, listed := range those(l.seen.volumes, isLarge) {
		v := l.volumes[listed.GetId()]
		if v.trimmed || !isUsable(listed) {
			continue
		}
		l.readmit(v)
		l.readVolume(v)
		l.note("%s: trimming %s", a.GetId(), v.name())
		v.trimmed = l.complete(l.nextHost(v), newOperation(opUnmap, smallBlocksMax, blocksIn(listed.GetSize())-smallBlocksMax)) == nil
		l.freed = time.Now()
		acted = true
	}
	if acted || time.Since(l.freed) < time.Minute || len(l.cluster.Chunkservers) >= chunkserversMax {
		return acted
	}

	daemons, _ := l.subjects(a)
	if a.GetId() == "pool-too-full-to-heal" { // "add a disk to each machine of the pool"
		daemons = l.withoutLargeDisk(a)
	}
	for _, d := range daemons {
		if s := l.chunkserver(d.Name); s != nil {
			l.freed = time.Now()
			return l.act(a.GetId(), "add disk %s zone=%s pool=%s capacity-bytes=%d", s.Machine.Name, s.Config.Zone, s.Config.Pool, largeDisk)
		}
	}
	return false
}

// withoutLargeDisk returns the chunkservers in the pool of an alarm whose machines have only small disks there.
func (l *life) withoutLargeDisk(a *metav1.Alarm) (daemons []*testcluster.Daemon) {
	inPool := those(l.cluster.Chunkservers, func(s *testcluster.Chunkserver) bool {
		return strings.HasPrefix(a.GetText(), "Pool "+s.Config.Pool+" ")
	})
	for _, s := range inPool {
		isLargeBeside := func(other *testcluster.Chunkserver) bool {
			return other.Machine == s.Machine && other.Config.Capacity >= largeDisk
		}
		if !slices.ContainsFunc(inPool, isLargeBeside) {
			daemons = append(daemons, s.Daemon)
		}
	}
	return daemons
}
