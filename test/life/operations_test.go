package life

import (
	"fmt"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

const (
	volumesMax = 4
	// smallBlocksMax is the largest size of a volume that is not meant to fill the disks, in blocks.
	smallBlocksMax = 256
)

var operations = []move{
	{"", 5, (*generator).write},
	{"", 2, func(g *generator) { g.io("read") }},
	{"", 1, func(g *generator) { g.io("unmap") }},
	{"paths", 1, func(g *generator) { g.withVolume("io path %s") }},
	{"volumes", 1, (*generator).createVolume},
	{"volumes", 1, (*generator).deleteVolume},
	{"volumes", 1, (*generator).emptyTrash},
	{"volumes", 2, (*generator).resize},
	{"volumes", 1, (*generator).rename},
	{"snapshots", 3, (*generator).snapshot},
	{"snapshots", 1, func(g *generator) { g.withSnapshot("volume snapshot delete %s@%s") }},
	{"clones", 2, (*generator).snapshot},
	{"clones", 2, (*generator).clone},
	{"clones", 2, (*generator).rollBack},
	{"clones", 2, (*generator).flatten},
	{"backups", 4, (*generator).backUp},
	{"backups", 2, (*generator).restore},
	{"backups", 1, func(g *generator) { g.withBackup("backup delete %s --yes") }},
	{"backups", 1, (*generator).cancelBackup},
	{"schedules", 1, (*generator).schedule},
	{"pool", 1, (*generator).changeReplicas},
	{"pool", 1, (*generator).addDisk},
	{"pool", 1, (*generator).drain},
	{"metadata", 2, func(g *generator) { g.ashlar("metadata backup $DIR/%s", g.newName("metadata")) }},
	{"metadata", 2, (*generator).saveMetadataDuringCommand},
	{"metadata", 4, func(g *generator) { g.move(catalogChanges) }},
	{"fencing", 2, func(g *generator) { g.fence(pick(g, "unbind", opPreempt, opAbort)) }},
	{"damage", 4, (*generator).damage}, // disks also rot between incidents
}

func (g *generator) someVolume() *metav1.Volume { return pick(g, g.seen.volumes...) }

// unfollowed returns the volumes that the standby does not follow.
func (g *generator) unfollowed() []*metav1.Volume {
	return those(g.seen.volumes, func(v *metav1.Volume) bool { return !slices.Contains(g.followed, v.GetName()) })
}

// someGroup returns the names of one or two volumes, separated by commas.
func (g *generator) someGroup() string {
	if slices.Contains(g.followed, g.someVolume().GetName()) {
		return strings.Join(g.followed, ",")
	}
	var names []string
	for _, v := range some(g, pick(g, 1, 2), g.unfollowed()) {
		names = append(names, v.GetName())
	}
	return strings.Join(names, ",")
}

func (g *generator) withVolume(format string) {
	if v := g.someVolume(); v != nil {
		g.step(format, v.GetName())
	}
}

func (g *generator) withSnapshot(format string) {
	if s := pick(g, g.seen.ready()...); s != nil {
		g.ashlar(format, s.GetVolume(), s.GetName())
	}
}

func (g *generator) withBackup(format string) {
	if n := len(g.seen.backups); n > 0 {
		g.ashlar(format, fmt.Sprint("backup~", g.rnd.IntN(n)))
	}
}

func (g *generator) write() { g.io("write") }

// io chooses a short range or a long one, which spans chunks and bypasses the raft log.
func (g *generator) io(kind string) {
	v := g.someVolume()
	if v == nil {
		return
	}
	blocks := blocksIn(v.GetSize())
	count := min(pick(g, 1, 3, 20, 64), blocks)
	g.step("io %s %s %d %d", kind, v.GetName(), g.rnd.IntN(blocks-count+1), count)
}

// createVolume uses small chunks, so that a small volume is in many copysets.
func (g *generator) createVolume() {
	if len(g.seen.volumes) >= volumesMax {
		return
	}
	size := fmt.Sprint(4*(32+g.rnd.IntN(96)), "KiB")
	source := pick(g, "--size "+size, "--size "+size, "--format raw --from $DIR/image-"+size)
	g.ashlar("volume create %s %s --chunk-size 64KiB%s", g.newName("v"), source, pick(g, "", "", " --block-size 4096", " --stripe-unit 16KiB --stripe-count 2"))
}

func (g *generator) deleteVolume() {
	v := pick(g, g.unfollowed()...)
	if v == nil || len(g.seen.volumes) < 2 {
		return
	}
	g.deleteNamed(v.GetName())
}

func (g *generator) deleteNamed(name string) {
	for _, command := range g.releaseCommands(name) {
		g.ashlar("%s", command)
	}
	g.ashlar("volume delete %s --with-snapshots%s", name, pick(g, "", " --now"))
}

func (g *generator) emptyTrash() {
	v := pick(g, g.seen.trash...)
	if v != nil {
		pick(g, (*generator).undelete, (*generator).undelete, (*generator).purge)(g, v)
	}
}

func (g *generator) purge(v *metav1.Volume) { g.ashlar("volume purge %d", v.GetId()) }

// undelete chooses a new name if another volume has the old one, or may get it back from its copysets.
func (g *generator) undelete(v *metav1.Volume) {
	if g.recovering || g.seen.volume(v.GetName()) != nil {
		g.ashlar("volume undelete %d --as %s", v.GetId(), g.newName("v"))
		return
	}
	g.ashlar("volume undelete %d", v.GetId())
}

func (g *generator) resize() {
	v := g.someVolume()
	if v != nil {
		g.enlarge(v)
	}
}

func (g *generator) enlarge(v *metav1.Volume) {
	blocks := blocksIn(v.GetSize())
	blocks = max(blocks, min(blocks+1+g.rnd.IntN(64), smallBlocksMax))
	g.ashlar("volume resize %s --size %dKiB --yes", v.GetName(), 4*blocks)
	g.step("io write %s %d 2", v.GetName(), blocks-2)
}

func (g *generator) rename() {
	if v := pick(g, g.unfollowed()...); v != nil {
		g.ashlar("volume rename %s %s", v.GetName(), g.newName("v"))
	}
}

func (g *generator) snapshot() {
	if group := g.someGroup(); group != "" {
		g.skewCopysets()
		g.ashlar("volume snapshot create %s --name %s", group, g.newName("s"))
	}
}

// skewCopysets sometimes makes the steps of a write barrier reach one chunkserver later than the others. Otherwise a
// snapshot takes no virtual time, and meets no write.
func (g *generator) skewCopysets() {
	if g.delayed || g.chance(2) {
		return
	}
	s := pick(g, g.cluster.Chunkservers...)
	for _, m := range g.cluster.Metaservers {
		g.step("do delay %s %s 25ms", m.Name, s.Name)
	}
}

// saveMetadataDuringCommand slows the disks down, so that the backup can fall between two steps of the command.
func (g *generator) saveMetadataDuringCommand() {
	g.step("latency 30ms")
	g.step("save-metadata %dms $DIR/%s", 10+g.rnd.IntN(150), g.newName("metadata"))
	pick(g, (*generator).snapshot, (*generator).resize, (*generator).createVolume, (*generator).clone, (*generator).rollBack, (*generator).flatten)(g)
}

func (g *generator) rollBack() {
	g.withSnapshot("volume rollback %s --to %s --attached --keep-as " + g.newName("s"))
}

// cancelBackup slows the disks down, so that the job is still running.
func (g *generator) cancelBackup() {
	g.step("latency 30ms")
	g.backUp()
	if job := pick(g, g.seen.jobs...); job != nil {
		g.ashlar("backup cancel %d", job.GetId())
	}
}

func (g *generator) clone() {
	if len(g.seen.volumes) < volumesMax {
		g.withSnapshot("volume clone %s@%s " + g.newName("v"))
	}
}

func (g *generator) flatten() {
	if v := pick(g, those(g.seen.volumes, func(v *metav1.Volume) bool { return v.GetBase() != nil })...); v != nil {
		g.ashlar("volume flatten %s", v.GetName())
	}
}

func (g *generator) backUp() {
	if len(g.followed) == 0 && g.chance(5) {
		g.withSnapshot("backup create %s --snapshot %s")
	} else if group := g.someGroup(); group != "" {
		g.skewCopysets()
		g.ashlar("backup create %s%s", group, pick(g, "", "", "", " --full"))
	}
}

func (g *generator) restore() {
	if len(g.seen.volumes) < volumesMax {
		g.withBackup("backup restore %s --to " + g.newName("v"))
	}
}

func (g *generator) schedule() {
	if group := g.someGroup(); group != "" {
		g.ashlar("volume snapshot schedule %s --every 1m --keep 2 --backup offsite --keep-backups 2 --delete-snapshots --delete-backups", group)
	}
}

// createStandby follows the volumes of the schedule, or else any group.
func (g *generator) createStandby() {
	group := g.someGroup()
	if len(g.seen.schedules) > 0 {
		group = strings.Join(g.seen.schedules[0].GetVolumes(), ",")
	}
	g.followed = strings.Split(group, ",")
	g.ashlar("backup create %s --wait", group)
	g.step("cluster name=b metaservers=1 chunkservers=1 gateways=1 metaserver.replicas=1")
	g.step("do on b ashlar repository add offsite $DIR/repository --key-file $DIR/key --read-only")
	g.step("do on b ashlar standby create --volumes %s", group)
}

func (g *generator) changeReplicas() {
	counts := []int{1, 3, 3}
	if g.features[twoReplicas] {
		counts = []int{1, 2, 2, 2, 3}
	}
	g.ashlar("pool set default --replicas %d --force", pick(g, counts...))
}

// addDisk adds a disk to a zone, or a zone.
func (g *generator) addDisk() {
	if len(g.cluster.Chunkservers) >= 3+3*len(g.pools) || !g.administrable() || len(g.cutOff) > 0 || g.slowEtcd {
		return // the step would wait for the chunkserver to register
	}
	if g.chance(2) {
		if m := pick(g, g.cluster.Machines...); !m.Witness {
			g.step("do add disk %s", m.Name)
			return
		}
	}
	g.step("do add machine")
	g.step("do add disk machine-%d", len(g.cluster.Machines))
}

func (g *generator) drain() {
	if s := pick(g, g.seen.status.GetChunkservers()...); s != nil {
		g.step("do %s %d", pick(g, "drain", "drain", "undrain"), s.GetId())
	}
}
