package life

import (
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// catalogChanges are the operations whose effects a metadata restore must not undo.
var catalogChanges = []move{
	{"", 1, (*generator).rename},
	{"", 2, (*generator).swapNames},
	{"", 2, (*generator).deleteVolume},
	{"", 4, (*generator).emptyTrash},
	{"", 2, (*generator).createVolume},
	{"", 3, (*generator).replaceByClone},
	{"", 3, (*generator).remap},
	{"", 1, (*generator).unmap},
	{"", 2, (*generator).allowOrDeny},
	{"", 2, (*generator).bindOrUnbind},
	{"", 2, (*generator).resizeBetweenSnapshots},
}

// restoreOutdatedMetadata is an incident that begins in a healthy cluster, so the copysets know all that the backup lacks.
func (g *generator) restoreOutdatedMetadata() {
	g.step("pause %v", pauseMax+describeMax)
	g.changeAndLoseMetadata(describeMax + time.Second)
	if g.chance(3) {
		g.step("pause 8s")
		g.step("remedy")
		g.move(catalogChanges)
	}
	g.step("settle")
}

// changeAndLoseMetadata takes a backup, makes some changes, and loses the metadata a while later.
func (g *generator) changeAndLoseMetadata(after time.Duration) {
	for range g.rnd.IntN(3) {
		g.move(catalogChanges)
	}
	if g.chance(3) { // for an undeletion
		g.deleteVolume()
	}
	file := "$DIR/" + g.newName("metadata")
	g.ashlar("metadata backup %s", file)
	pick(g, (*generator).replaceByClone, (*generator).remap, (*generator).rename)(g)
	for range 1 + g.rnd.IntN(4) {
		g.move(catalogChanges)
	}
	g.step("pause %v", after)
	g.wipeEtcdFor(file)
}

// createGroup gives one reader one volume.
func (g *generator) createGroup() {
	g.ashlar("target create %s", groupTarget)
	g.ashlar("target allow %s --initiator %s --no-chap --shared", groupTarget, initiatorPrefix+readers[0])
	g.mapAt(0, g.someVolume().GetName())
}

func (g *generator) mapAt(lun int, name string) {
	g.ashlar("target map %s %s --lun %d --shared --force", groupTarget, name, lun)
}

// lunOf returns the LUN of a volume in the group, or -1.
func (g *generator) lunOf(v *metav1.Volume) int {
	for lun := range groupLUNs {
		if volumeAt(g.seen.group, lun) == v.GetId() {
			return lun
		}
	}
	return -1
}

// remap maps a volume at any LUN, in place of the volume that is there.
func (g *generator) remap() {
	v := pick(g, those(g.seen.volumes, func(v *metav1.Volume) bool { return !isLarge(v) })...)
	if v == nil {
		return
	}
	lun := g.rnd.IntN(groupLUNs)
	for other := range groupLUNs {
		id := volumeAt(g.seen.group, other)
		if id == v.GetId() || id != noVolume && other == lun {
			g.ashlar("target unmap %s --lun %d --yes", groupTarget, other)
		}
	}
	g.mapAt(lun, v.GetName())
	g.step("read-luns")
}

func (g *generator) unmap() {
	lun := pick(g, g.seen.group.GetLuns()...)
	if lun != nil {
		g.ashlar("target unmap %s --lun %d --yes", groupTarget, lun.GetLun())
	}
}

func (g *generator) allowOrDeny() {
	reader := pick(g, readers...)
	verb, flags := "allow", "--no-chap --shared"
	if admits(g.seen.group, reader) {
		verb, flags = "deny", "--yes"
	}
	g.ashlar("target %s %s --initiator %s %s", verb, groupTarget, initiatorPrefix+reader, flags)
	g.step("read-luns")
}

func (g *generator) bindOrUnbind() {
	listed := g.someVolume()
	if listed == nil {
		return
	}
	h := pick(g, g.volumes[listed.GetId()].hosts[:]...)
	if h.unbound {
		g.step("readmit %s", listed.GetName())
		return
	}
	g.step("fence unbind %s %s", listed.GetName(), h.name)
}

// renameTo reports whether the volume is listed with its new name.
func (g *generator) renameTo(id uint64, name string) bool {
	g.ashlar("volume rename %s %s", g.volumes[id].name(), name)
	return g.seen.volume(name).GetId() == id
}

// swapNames does nothing after a metadata restore, while a name that seems free may belong to a volume.
func (g *generator) swapNames() {
	pair := some(g, 2, g.unfollowed())
	if len(pair) < 2 || g.recovering {
		return
	}
	a, b := pair[0], pair[1]
	if !g.renameTo(a.GetId(), g.newName("v")) {
		return
	}
	if g.renameTo(b.GetId(), a.GetName()) {
		g.renameTo(a.GetId(), b.GetName())
	}
}

// replaceByClone deletes a volume, and gives its name and its LUN to its clone. It prefers a volume that has a LUN.
func (g *generator) replaceByClone() {
	small := slices.DeleteFunc(g.unfollowed(), isLarge)
	mapped := those(small, func(v *metav1.Volume) bool { return g.lunOf(v) >= 0 })
	old := pick(g, slices.Concat(small, mapped, mapped)...)
	if old == nil || g.recovering {
		return
	}
	snapshot, name := g.newName("s"), g.newName("v")
	g.ashlar("volume snapshot create %s --name %s", old.GetName(), snapshot)
	g.ashlar("volume clone %s@%s %s", old.GetName(), snapshot, name)
	clone := g.seen.volume(name)
	if clone == nil {
		return
	}

	lun := g.lunOf(old)
	g.deleteNamed(old.GetName())
	if g.seen.volume(old.GetName()) != nil || !g.renameTo(clone.GetId(), old.GetName()) {
		return
	}
	if lun >= 0 {
		g.mapAt(lun, old.GetName())
	}
	g.step("io write %s 0 %d", old.GetName(), sampleBlocks)
}

// resizeBetweenSnapshots takes two snapshots, the first of which the copysets of the new range lack.
func (g *generator) resizeBetweenSnapshots() {
	v := g.someVolume()
	if v == nil {
		return
	}
	g.ashlar("volume snapshot create %s --name %s", v.GetName(), g.newName("s"))
	g.enlarge(v)
	g.ashlar("volume snapshot create %s --name %s", v.GetName(), g.newName("s"))
}
