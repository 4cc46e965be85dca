package health

import (
	"cmp"
	"maps"
	"slices"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// movesMany bounds how often a path may move in ten minutes, where a burst counts once. More moves suggest two hosts with
// one name, or a flapping link.
const movesMany = 10

// volumeProblems raises the alarms about volumes that hosts cannot access.
func (p *problems) volumeProblems() {
	p.restoreProblems()
	p.lostProblems()
	waiting := 0
	for _, v := range p.Catalog.Volumes {
		switch v.NeedsConfirmation {
		case catalog.ConfirmAccess:
			p.raise(alarm.VolumeDoubted, alarm.With{"volume": v.Name})
		case catalog.ConfirmDeleted:
			p.raise(alarm.VolumeGone, alarm.With{"volume": v.Name})
		}
		if p.HasStoppedCopysets(v) {
			waiting++
			if waiting <= listMax {
				p.raise(alarm.VolumeWaits, alarm.With{"volume": v.Name, "example": capital(p.StoppedCopysets(v))})
			}
		}
	}
	if waiting > listMax {
		p.raise(alarm.VolumesWait, alarm.With{"count": waiting - listMax})
	}
}

// pendingProblems raises the alarms about access revocations that have not reached all copysets yet.
func (p *problems) pendingProblems(pending []catalog.Revocation) {
	for _, v := range pending {
		waiting := slices.DeleteFunc(slices.Clone(v.Copysets), func(id layout.CopysetID) bool {
			c, ok := p.copysets[id]
			return ok && p.Condition(c) != clusterview.Stopped
		})
		switch {
		case len(waiting) > 0 && v.Deleting:
			p.raise(alarm.DeletionWaits, alarm.With{"volume": v.Name, "copysets": copysets(waiting)})
		case len(waiting) > 0:
			p.raise(alarm.AccessWaits, alarm.With{"volume": v.Name, "copysets": copysets(waiting)})
		case v.Late != "":
			p.raise(alarm.AccessLate, alarm.With{"volume": v.Name, "cause": v.Late})
		}
	}
}

// accessProblems raises the alarms about revocations that cannot be delivered, paths that move too often, and volumes
// that were used under too many initiator names.
func (p *problems) accessProblems(cat *catalog.Catalog) {
	unraised := cat.Access.Unraised()
	for _, iqn := range slices.Sorted(maps.Keys(unraised)) {
		p.raise(alarm.TargetUntold, alarm.With{"target": iqn, "cause": unraised[iqn]})
	}
	now := p.Cluster.Now
	moving := slices.DeleteFunc(cat.Attachments.Moving(movesMany), func(a *catalog.Attachment) bool { return p.volumes[a.Volume] == nil })
	slices.SortFunc(moving, func(a, b *catalog.Attachment) int { return cmp.Compare(b.Moves(now), a.Moves(now)) })
	for _, a := range moving[:min(len(moving), listMax)] {
		p.raise(alarm.PathMoves, alarm.With{"initiator": a.Initiator, "volume": p.volumes[a.Volume].Name, "count": a.Moves(now)})
	}
	crowded := slices.DeleteFunc(cat.Attachments.AtWildcardLimit(), func(id layout.VolumeID) bool { return p.volumes[id] == nil || p.volumes[id].Deleting })
	for _, id := range crowded[:min(len(crowded), listMax)] {
		p.raise(alarm.VolumeCrowded, alarm.With{"volume": p.volumes[id].Name})
	}
}

// workProblems raises the alarms about failing snapshot schedules and stuck tasks on volumes.
func (p *problems) workProblems(cat *catalog.Catalog) {
	failing, stuck := 0, 0
	for _, c := range cat.Snapshots.Schedules.ListFailing() {
		failing++
		if failing <= listMax {
			p.raise(alarm.ScheduleFails, alarm.With{"volumes": format.Few(c.Names, listMax), "cause": c.Failure})
			p.about("volume", c.Names...)
		}
	}
	if failing > listMax {
		p.raise(alarm.SchedulesFail, alarm.With{"count": failing - listMax})
	}
	spaceWaits := cat.JobSpace.Waits()
	for _, v := range p.Catalog.Volumes {
		wait, waits := spaceWaits[v.ID]
		waits = waits && !v.Deleting && v.Clone.Preparing()
		why, move := p.Catalog.WorkErrors[v.ID], p.Catalog.MoveTroubles[v.Move.ID]
		if why == "" && !move.Stuck && !waits {
			continue
		}
		stuck++
		switch {
		case stuck > listMax:
		case waits:
			p.raise(alarm.WorkStuck, alarm.With{"work": wait.Job, "volume": v.Name, "cause": wait.Cause})
			if wait.Cancel.Empty() {
				wait.Cancel = action.VolumeDelete.With(v.Name)
			}
			p.advise(action.Remedy{action.Format("Free space with the commands that %s lists, or add disks, and the %s continues. "+
				"To give it up instead: %s", action.Space, wait.Job, wait.Cancel.If(action.Checked))})
		case why != "":
			p.raise(alarm.WorkStuck, alarm.With{"work": v.Clone.Work.Kind, "volume": v.Name, "cause": why})
			if v.Clone.Work.Kind == snapshots.WorkFlatten {
				p.advise(action.Remedy{
					action.Format("The cluster keeps retrying. To give up the flatten: %s", action.VolumeFlattenCancel.With(v.Name).If(action.Checked)),
				})
			}
		default:
			p.raise(alarm.WorkStuck, alarm.With{"work": "move", "volume": v.Name, "cause": move.Text})
			p.advise(action.Remedy{
				action.Words("The cluster keeps retrying."),
				action.Format("To give up the move: %s", action.VolumeMoveCancel.With(v.Name).If(action.Checked)),
			})
		}
	}
	if stuck > listMax {
		p.raise(alarm.MoreWorkStuck, alarm.With{"count": stuck - listMax})
	}
}

// lostProblems raises the alarms about volumes with lost blocks.
func (p *problems) lostProblems() {
	count := 0
	for _, v := range p.Catalog.Volumes {
		lost := clusterview.LostBlocks(v.Clone.Lost, p.Catalog.Losses[v.ID])
		if lost == nil || v.Deleting {
			continue
		}
		amount := "Part"
		if lost.GetBytes() > 0 {
			amount = format.ExactSize(lost.GetBytes())
		}
		count++
		if count <= listMax {
			p.raise(alarm.VolumeLostBlocks, alarm.With{"volume": v.Name, "amount": amount})
		}
	}
	if count > listMax {
		p.raise(alarm.VolumesLostBlocks, alarm.With{"count": count - listMax})
	}
}
