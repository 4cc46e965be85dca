package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// idsAhead bounds how far the id of a chunkserver that restored metadata lacks can be above the known ids.
const idsAhead = 1024

// salvagePlan builds the response to PlanSalvage.
type salvagePlan struct {
	*cluster
	out *metav1.SalvagePlan
	// named are the chunkservers of the request, and fresh those that are not lost yet. loss includes them.
	named, fresh []layout.ChunkserverID
	loss         placement.Loss
	// rebuilt and retired count the copysets that lose a replica and need no salvage.
	rebuilt, retired int
	// absent are the chunkservers that may have a better replica. needed are those without which other copysets have no
	// quorum.
	absent, needed []layout.ChunkserverID
	// ahead describes each failed replica that has a more recent log than the survivors of its copyset.
	ahead []string
	// starved are the copysets of the plan that need only free space.
	starved []topology.Copyset
}

// SalvagePlan returns what a salvage would do if the named chunkservers are lost.
func SalvagePlan(v *clusterview.View, named []layout.ChunkserverID) (*metav1.SalvagePlan, error) {
	p := newCluster(v)
	b := &salvagePlan{cluster: p, named: ascending(named), loss: p.Cluster.Salvage.Loss}
	b.out = &metav1.SalvagePlan{Lost: layout.Numbers(b.named)}
	b.fresh = slices.DeleteFunc(slices.Clone(b.named), func(id layout.ChunkserverID) bool { return slices.Contains(b.loss.Lost, id) })
	if err := b.checkNames(); err != nil {
		return nil, err
	}
	b.loss.Lost = ascending(b.loss.Lost, named)
	if b.running() {
		return b.out, nil
	}
	used := p.usedCopysets()
	for _, c := range p.Cluster.Copysets {
		b.copyset(c, used[c.Record.ID])
	}
	b.absent, b.needed = ascending(b.absent), ascending(b.needed)
	b.out.Needed = len(b.out.GetCopysets()) > 0
	if !b.out.GetNeeded() {
		b.instead()
		return b.out, nil
	}
	b.volumes()
	b.effects()
	b.warnings()
	if len(b.absent) > 0 {
		b.out.Obstacles = append(b.out.Obstacles, fmt.Sprintf("%s may have more recent data than the survivors. %s",
			capital(chunkserverList(b.absent)), p.bringBackOrSalvage(b.absent, b.named).Plain()))
	}
	return b.out, nil
}

func (b *salvagePlan) effect(format string, args ...any) {
	b.out.Effects = append(b.out.Effects, fmt.Sprintf(format, args...))
}

func (b *salvagePlan) warn(format string, args ...any) {
	b.out.Warnings = append(b.out.Warnings, fmt.Sprintf(format, args...))
}

// checkNames rejects ids that no chunkserver has. Restored metadata may lack the newest chunkservers.
func (b *salvagePlan) checkNames() error {
	var highest layout.ChunkserverID
	for id := range b.Servers {
		highest = max(highest, id)
	}
	for _, id := range b.fresh {
		if _, ok := b.Servers[id]; ok {
			continue
		}
		if id == 0 || b.loss.RestoredBelow == 0 || id > highest+idsAhead {
			return apierr.New(apierr.NotFound, "there is no chunkserver %d: see ashlar disk list", id)
		}
		b.warn("Chunkserver %d is not in the restored metadata. Check that the id is correct.", id)
	}
	return nil
}

// running adds an obstacle if a named chunkserver is or may be running, and reports whether it did.
func (b *salvagePlan) running() bool {
	if b.Cluster.Age <= b.grace {
		b.out.Obstacles = []string{fmt.Sprintf("This metaserver has just become active, and cannot tell yet which "+
			"chunkservers are down. Retry in %v.", (b.grace-b.Cluster.Age).Truncate(time.Second)+time.Second)}
		b.out.Retry = true
		return true
	}
	for _, id := range b.fresh {
		var why string
		switch s := b.Servers[id]; {
		case s.Up && s.DiskError != "":
			why = "is running, although its disk has failed. Mount the disk again or reboot its machine, which loses nothing. If the disk is " +
				"permanently lost, stop the chunkserver first."
		case s.Up:
			why = "is up, so it is not lost. Check the ids (ashlar disk list): a chunkserver gets a new id with a new disk."
		case s.Silent:
			why = "sends no heartbeats, but it is running. Fix its connection to the metaservers, or stop it."
		default:
			continue
		}
		b.out.Obstacles = append(b.out.Obstacles, fmt.Sprintf("Chunkserver %d (%s) %s", id, b.Servers[id].Address, why))
	}
	return len(b.out.GetObstacles()) > 0
}

// copyset adds a copyset to the plan.
func (b *salvagePlan) copyset(c topology.Copyset, used bool) {
	v := &b.Cluster.Salvage
	cl := b.Cluster.Placement
	id := c.Record.ID
	r := b.loss.Remains(cl, c.CopysetState)
	switch {
	case !used && !v.Run.Has(id) && r.Hopeless && b.loss.Abandoned(cl, c.CopysetState):
		b.retired++
		return
	case !r.Hopeless && !v.Run.Has(id):
		if slices.ContainsFunc(b.fresh, c.Record.Holds) {
			b.rebuilt++
		}
		if b.Condition(c) == clusterview.Stopped {
			b.needed = append(b.needed, r.Absent...)
		}
		return
	}
	if !v.Run.Has(id) && b.lacksOnlySpace(c) {
		b.starved = append(b.starved, c)
	}
	m := &metav1.SalvageOfCopyset{Id: uint64(id), Waits: b.salvageWaits(&b.loss, c, &r, v.Orders[id], b.named).Plain()}
	if o := v.Orders[id]; r.Hopeless && (o == nil || b.loss.Superseded(c.CopysetState, &r, o)) {
		b.absent, m.WithoutSurvivor = append(b.absent, r.Absent...), r.Nothing()
		if r.FailedAhead() {
			b.ahead = append(b.ahead, fmt.Sprintf("copyset %d on chunkserver %d: %s", id, r.Failed[0].Chunkserver, r.Failed[0].Error))
		}
		if m.GetWaits() == "" && r.Unsettled {
			m.Waits = fmt.Sprintf("A replica of copyset %d has only just stopped working, and gets up to a minute to recover.", id)
		}
	}
	for _, s := range r.Survivors {
		m.Survivors = append(m.Survivors, &metav1.Survivor{
			Chunkserver: uint64(s.Chunkserver), LastTerm: s.LastTerm, LastIndex: s.LastIndex,
			LeaderlessMs: uint64(s.Leaderless.Milliseconds()), LeaderlessLonger: s.LeaderlessLonger,
		})
	}
	b.out.Copysets = append(b.out.Copysets, m)
}

// volumes lists the volumes in the copysets of the plan.
func (b *salvagePlan) volumes() {
	planned := map[layout.CopysetID]*metav1.SalvageOfCopyset{}
	for _, c := range b.out.GetCopysets() {
		planned[layout.CopysetID(c.GetId())] = c
	}
	for _, v := range slices.Concat(b.Catalog.Volumes, b.Catalog.Trash) {
		m := &metav1.SalvageOfVolume{
			Id: uint64(v.ID), Name: v.Name, Deleted: v.Trash != nil, Snapshots: uint32(b.Catalog.Snapshots[v.CopyID()].Ready), MappedTo: b.Catalog.Mapped[v.ID],
		}
		for _, id := range (&layout.Map{Ranges: v.Ranges}).Copysets() {
			if c := planned[id]; c != nil {
				m.Copysets++
				if c.GetWithoutSurvivor() {
					m.WithoutSurvivor++
				}
			}
		}
		if m.GetCopysets() > 0 && !v.Deleting {
			b.out.Volumes = append(b.out.Volumes, m)
		}
	}
}

// counted formats a number of copysets as the subject of a verb.
func counted(n int, singular, plural string) string {
	return fmt.Sprint(n, one(n, " copyset "+singular, " copysets "+plural))
}

// instead says what to do if no copyset needs a salvage.
func (b *salvagePlan) instead() {
	b.effect("No copyset needs a salvage.")
	if len(b.needed) > 0 {
		b.effect("Some have no quorum at the moment. %s", b.bringBackOrSalvage(b.needed, b.named).Plain())
	}
	if known := slices.DeleteFunc(b.fresh, func(id layout.ChunkserverID) bool { return b.Servers[id].ID == 0 }); len(known) > 0 {
		b.effect("To give up %s without losing data, run %s.", chunkserverList(known), removeCommands(known).Plain())
	}
}

func (b *salvagePlan) effects() {
	if n := len(b.fresh); n > 0 {
		b.effect("%s %s removed permanently. The data on %s can never be used again.", capital(chunkserverList(b.fresh)),
			one(n, "is", "are"), one(n, "its disk", "their disks"))
	}
	var survived, empty int
	var outdated []int64
	var oldest *metav1.Survivor
	for _, c := range b.out.GetCopysets() {
		if c.GetWithoutSurvivor() {
			empty++
		} else if since := b.outdatedSince(c); since != 0 {
			outdated = append(outdated, since)
		} else if all := c.GetSurvivors(); len(all) > 0 {
			survived++
			if oldest == nil || all[0].GetLeaderlessMs() > oldest.GetLeaderlessMs() {
				oldest = all[0]
			}
		}
	}
	if len(outdated) > 0 {
		b.effect("%s from an outdated replica. WRITES SINCE %s ARE LOST, except for what it has caught up on, and those blocks have older content.",
			counted(len(outdated), "continues", "continue"), clockTime(slices.Min(outdated)).Plain())
	}
	if survived > 0 {
		b.effect("%s from the surviving replica with the most recent log. Acknowledged writes that had not reached it are lost, "+
			"and those blocks have older content.%s", counted(survived, "continues", "continue"), lastContact(oldest))
	}
	if empty > 0 {
		b.effect("%s no surviving replica. ALL DATA THERE IS LOST, in snapshots too: reading such a block fails until it is written again.",
			counted(empty, "has", "have"))
	}
	if n := len(b.out.GetVolumes()); n > 0 {
		b.effect("%d %s unavailable until you accept %s. Hosts get I/O errors there. Other volumes are not affected.", n,
			one(n, "volume is", "volumes are"), one(n, "it", "them"))
	}
	if b.rebuilt > 0 {
		b.effect("%s enough replicas and all data. The missing replicas are rebuilt.", counted(b.rebuilt, "keeps", "keep"))
	}
	if b.retired > 0 {
		b.effect("%s retired, because no volume has data there.", counted(b.retired, "is", "are"))
	}
}

// outdatedSince returns the time of the takeover from which a copyset's survivor may lack writes, in Unix milliseconds, or 0.
func (b *salvagePlan) outdatedSince(c *metav1.SalvageOfCopyset) int64 {
	return b.loss.Remains(b.Cluster.Placement, b.copysets[layout.CopysetID(c.GetId())].CopysetState).OutdatedUnixMs
}

// lastContact says since when the survivor that has been out of contact longest may have missed writes.
func lastContact(s *metav1.Survivor) string {
	d := (time.Duration(s.GetLeaderlessMs()) * time.Millisecond).Round(time.Second)
	switch {
	case s.GetLeaderlessLonger():
		return fmt.Sprintf(" Chunkserver %d has not heard from a leader since it started %v ago, so it lacks what was written while it was down.",
			s.GetChunkserver(), d)
	case d > 0:
		return fmt.Sprintf(" The survivors last heard from a leader up to %v ago (chunkserver %d). If that is when the failure happened, "+
			"at most the last writes are missing.", d, s.GetChunkserver())
	}
	return ""
}

func (b *salvagePlan) warnings() {
	if noSpace, _ := b.failingReplicas(b.starved); len(noSpace) > 0 {
		b.warn("Do not salvage yet: %s only free space, and then nothing is lost. %s", counted(len(b.starved), "needs", "need"),
			b.freeSpace(noSpace.disks()).Plain())
	}
	b.warnIntact()
	if n := len(b.fresh); n > 0 {
		b.warn("Make sure that %s cannot run with the old %s: power off any machine that is only unreachable. A chunkserver that "+
			"is merely cut off could keep serving old data.", chunkserverList(b.fresh), one(n, "disk", "disks"))
	}
	if n := len(b.ahead); n > 0 {
		b.warn("%s a replica that does not work, but has more recent data than the survivors (%s). The salvage deletes such replicas. "+
			"To keep their writes, fix that first, restart the chunkserver, and check the plan again.", counted(n, "has", "have"), b.ahead[0])
	}
	var gateways []string
	for _, g := range b.Cluster.Gateways {
		if !g.Up {
			gateways = append(gateways, g.Name)
		}
	}
	if n := len(gateways); n > 0 {
		b.warn("%s %s cannot be reached, and will not learn of the salvage. Make sure that %s stopped.", one(n, "Gateway", "Gateways"),
			strings.Join(gateways, ", "), one(n, "it is", "they are"))
	}
	if len(b.needed) > 0 && len(b.absent) == 0 {
		b.warn("Other copysets have no quorum at the moment, and are not salvaged. %s", b.bringBackOrSalvage(b.needed, b.named).Plain())
	}
}
