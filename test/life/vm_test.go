package life

import (
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/transcript"
)

// freezeMachine leaves a host at the machine's gateway, while the other one writes to the new leaders.
func (g *generator) freezeMachine() {
	gateway, v := pick(g, g.working("gateway-")...), g.someVolume()
	if gateway == nil || v == nil {
		return
	}
	g.step("do freeze %s", gateway.Machine.Name)
	g.step("pause 8s")
	for range 4 {
		g.step("io burst %s %d 8", v.GetName(), g.rnd.IntN(1000))
	}
}

// revertMachine lets an old copy of a disk meet a replica that has missed the same writes, while the other disks are down.
func (g *generator) revertMachine() {
	disks := some(g, 2, g.working("chunkserver-"))
	if len(disks) < 2 || !g.isWhole() {
		return
	}
	reverted, outdated := disks[0].Name, disks[1].Name
	g.step("copy-disk %s", reverted)
	g.step("pause 3s") // a metaserver has to learn of a later state
	g.step("do kill %s", outdated)
	g.step("pause 8s")
	g.write()
	g.step("pause 2s")
	for _, d := range g.working("chunkserver-") {
		g.step("do kill %s", d.Name)
	}
	g.step("do start %s", outdated)
	g.step("revert %s 15s", reverted)
}

func (l *life) copyDiskStep(c *transcript.Call) {
	l.diskOf(l.chunkserver(c.Args[0])).earlier = l.chunkserver(c.Args[0]).Disk.Copy()
}

// revertStep runs a chunkserver on the copy of its disk for some time. It counts as down meanwhile, since it must not serve.
func (l *life) revertStep(c *transcript.Call) {
	s := l.chunkserver(c.Args[0])
	s.Kill()
	l.truth.update()
	current := s.Disk
	s.Disk = l.diskOf(s).earlier

	s.Start()
	time.Sleep(c.Duration(1))
	accepted := s.Running() && l.hasMetaserver()
	s.Kill()
	if accepted { // it must have missed nothing, as a disk without replicas has, and the original is now the older one
		l.disks[s.Disk] = l.disks[current]
		delete(l.disks, current)
	} else {
		s.Disk = current
	}
	l.changed = time.Now()
	l.count("revert")
}
