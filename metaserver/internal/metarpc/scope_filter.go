package metarpc

import (
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
)

const (
	// hiddenBase replaces the name of a base snapshot outside the scope.
	hiddenBase = "(a snapshot outside the prefix)"
	// hiddenError replaces the error of a job or schedule, which may name other volumes.
	hiddenError = "ask a user without a prefix for the reason"
)

// errLeftScope rejects a reply about a volume that is no longer in the scope.
var errLeftScope = apierr.New(apierr.NotFound, "the volume was renamed during the call: see ashlar volume list")

// replyFilter removes from replies what is outside a limited user's scope. It modifies the messages that a handler has
// built, but not those that a handler shares with others (sessions).
type replyFilter struct {
	*catalog.Scope
	cat *catalog.Catalog
}

// unfiltered is the filter for a reply that says nothing about volumes other than the call's subjects.
func unfiltered(replyFilter, any) error { return nil }

// accepted returns the elements that filter does not reject.
func accepted[T any](all []T, filter func(T) error) []T {
	return slices.DeleteFunc(all, func(m T) bool { return filter(m) != nil })
}

func (f replyFilter) names(all []string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(name string) bool { return !f.Covers(name) })
}

func hideError(text *string) {
	if *text != "" {
		*text = hiddenError
	}
}

func (f replyFilter) volume(v *metav1.Volume) error {
	if !f.Covers(v.GetName()) {
		return errLeftScope
	}
	if b := v.GetBase(); b != nil && !f.Covers(b.GetName()) {
		v.Base = &metav1.Base{Name: hiddenBase, Depth: b.GetDepth(), Flatten: b.GetFlatten()}
	}
	if w := v.GetWork(); w.GetKind() == string(snapshots.InboundRestore) || w.GetKind() == string(snapshots.InboundStandby) {
		hideError(&w.Error)
	}
	if fill := v.GetFill(); fill != nil && (fill.GetKind() != "snapshot" || !f.Covers(fill.GetSource())) {
		fill.Source, fill.Repository = "(a source outside the prefix)", ""
		hideError(&fill.Error)
	}
	for _, b := range v.GetBackups() {
		hideError(&b.Error)
	}
	if gap := v.GetBackupGap(); gap != nil {
		hideError(&gap.Detail)
		hideError(&gap.Cause)
	}
	return nil
}

func (f replyFilter) changedVolumes(r *metav1.ChangedVolumes) error {
	r.Volumes = accepted(r.GetVolumes(), f.volume)
	return nil
}

func (f replyFilter) volumes(r *metav1.ListVolumesReply) error {
	r.Volumes = accepted(r.GetVolumes(), f.volume)
	return nil
}

func (f replyFilter) snapshot(s *metav1.Snapshot) error {
	if !f.Covers(s.GetVolume()) {
		return errLeftScope
	}
	s.Together, s.Clones = f.names(s.GetTogether()), f.names(s.GetClones())
	return nil
}

func (f replyFilter) snapshots(r *metav1.ListSnapshotsReply) error {
	r.Snapshots = accepted(r.GetSnapshots(), f.snapshot)
	return nil
}

func (f replyFilter) createdSnapshots(r *metav1.CreateSnapshotReply) error {
	for _, s := range r.GetSnapshots() {
		if err := f.snapshot(s); err != nil {
			return err
		}
	}
	return nil
}

func (f replyFilter) schedules(r *metav1.ListSchedulesReply) error {
	for _, s := range r.GetSchedules() {
		s.Volumes = f.names(s.GetVolumes())
		s.Selector = nil
		hideError(&s.Error)
	}
	r.Defaults = nil
	r.Schedules = slices.DeleteFunc(r.GetSchedules(), func(s *metav1.Schedule) bool { return len(s.GetVolumes()) == 0 })
	return nil
}

// target rejects a target unless it maps volumes of the scope, and no others.
func (f replyFilter) target(t *metav1.Target) error {
	if len(t.GetLuns()) == 0 || slices.ContainsFunc(t.GetLuns(), func(l *metav1.LUN) bool { return !f.Covers(l.GetVolume()) }) {
		return catalog.NoTarget(t.GetIqn())
	}
	return nil
}

func (f replyFilter) targets(r *metav1.ListTargetsReply) error {
	r.Targets = accepted(r.GetTargets(), f.target)
	return nil
}

func (f replyFilter) sessions(r *metav1.ListSessionsReply) error {
	own := f.cat.TargetsIn(f.Scope)
	r.Sessions = slices.DeleteFunc(r.GetSessions(), func(s *metav1.Session) bool { return !own[strings.ToLower(s.GetTarget())] })
	r.RefusedLogins = slices.DeleteFunc(r.GetRefusedLogins(), func(l *metav1.RefusedLogin) bool { return !own[l.GetTarget()] })
	r.LostPaths = slices.DeleteFunc(r.GetLostPaths(), func(l *metav1.LostPath) bool { return !own[strings.ToLower(l.GetTarget())] })
	return nil
}

func (replyFilter) gateways(r *metav1.ListGatewaysReply) error {
	for _, g := range r.GetGateways() {
		g.Sessions = 0
	}
	return nil
}

func (replyFilter) statistics(r *metav1.ShowFiguresReply) error {
	r.Disks = nil
	r.Machines = nil
	return nil
}

// copysets leaves the health of the copysets, without their content.
func (replyFilter) copysets(r *metav1.ListCopysetsReply) error {
	for _, c := range r.GetCopysets() {
		c.Allocated = 0
		c.Comparison = nil
	}
	return nil
}

// trust leaves what a client needs to verify the metaservers.
func (replyFilter) trust(r *metav1.TrustReply) error {
	r.Strangers, r.Unconfirmed = nil, nil
	return nil
}
