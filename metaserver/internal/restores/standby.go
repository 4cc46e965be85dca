package restores

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/backuporder"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/backups"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const standbyTable = "standby"

// source is the cluster whose backups a standby follows, and the name of their repository.
type source struct {
	Repository string `json:"repository"`
	Cluster    string `json:"cluster"`
}

// phase is the step of a promotion.
type phase string

const (
	// stopping waits for the end of the job. fencing waits for the copysets, and rewinding for the rollbacks.
	stopping  phase = "stopping"
	fencing   phase = "fencing"
	rewinding phase = "rewinding"
)

// standby is the record of a standby. It is replaced, never modified.
type standby struct {
	ID uint64 `json:"id"`
	source
	// Pool is as in Request, for the volumes that join later.
	Pool string `json:"pool,omitempty"`
	// Whole means that the standby follows a whole group, and gains the volumes that join it.
	Whole   bool     `json:"whole,omitempty"`
	Members []member `json:"members"`
	// Job is the job that applies a backup, or 0.
	Job uint64 `json:"job,omitempty"`
	// Promoting is empty until a promotion starts. Era is the highest one of the volumes' access generations then.
	Promoting phase  `json:"promoting,omitempty"`
	Era       uint64 `json:"era,omitempty"`
	// FlagNumber is the number of the promotion's snapshots.InboundFlag. It is the same in each attempt to store that.
	FlagNumber uint64 `json:"mark,omitempty"`
	// Superseding is the number of an incomplete snapshots.InboundFlag that replaces the flags of an abandoned promotion, or 0.
	Superseding uint64 `json:"superseding,omitempty"`
	// Call identifies the call that created the standby or, later, that promotes it.
	Call string `json:"call,omitempty"`
}

// member is a volume of a standby.
type member struct {
	Volume layout.VolumeID `json:"volume"`
	Family string          `json:"family"`
	// Name is the volume's name in the last backup.
	Name    string  `json:"name"`
	Applied applied `json:"applied,omitzero"`
	// CleanAt is the access generation at which the volume has the content of Applied, or 0.
	CleanAt layout.AccessGeneration `json:"clean_at,omitempty"`
	// Adopting is the volume's Inbound.FlagNumber until a failback has taken the snapshot of its local content, and 0 otherwise.
	Adopting uint64 `json:"adopting,omitempty"`
	// Base is, until a failback has applied a backup, the last snapshot that equals one. Common means that the followed
	// cluster has continued from that backup.
	Base   applied `json:"base,omitzero"`
	Common bool    `json:"common,omitempty"`
	// Kept is the cut of the snapshot with local writes that the followed backups lack, or 0.
	Kept uint64 `json:"kept,omitempty"`
}

// applied is a snapshot with the content of a backup. Backup is zero for the local content at the start of a failback.
type applied struct {
	Cut         uint64      `json:"cut"`
	Backup      backups.Ref `json:"backup,omitzero"`
	Sequence    uint64      `json:"sequence,omitempty"`
	TakenUnixMs int64       `json:"taken_unix_ms,omitempty"`
	// Salvage is the number of the volume's last salvage before the snapshot.
	Salvage uint64 `json:"salvage,omitempty"`
}

// compare is backuporder.Compare for a backup whose id is not lower than that of the applied one.
func (a applied) compare(b *metav1.VolumeBackup) int {
	return backuporder.Compare(backups.AgeOf(b), backuporder.Age{ID: a.Backup.ID, Sequence: a.Sequence, TakenUnixMs: a.TakenUnixMs})
}

// status is what this term knows about a standby.
type status struct {
	newest  string
	checked time.Time
	// head is the newest backup of any of its volumes, or nil.
	head  *metav1.VolumeBackup
	names sourceNames
	// nameError is the result of names.replaced.
	nameError string
	// stepError is why the last step failed, pollError why the standby does not follow, and jobError why the last job failed.
	stepError, pollError, jobError string
	// joinError is why a new volume of the group could not be added.
	joinError string
	// settled identifies the newest backups that the last search started from, if it found nothing to apply.
	settled string
	// failed has the backups whose jobs failed, and when to try them again. failures counts the jobs since the last success.
	failed   map[string]time.Time
	failures int
}

// interval returns the interval of the schedule that makes a standby's backups, or 0 if there is none or it is unknown.
func (st *status) interval() time.Duration {
	return time.Duration(st.head.GetIntervalSeconds()) * time.Second
}

func (s *standby) clone() *standby {
	next := *s
	next.Members = slices.Clone(s.Members)
	return &next
}

// member returns the member with a family, or nil.
func (s *standby) member(family string) *member {
	if i := slices.IndexFunc(s.Members, func(b member) bool { return b.Family == family }); i >= 0 {
		return &s.Members[i]
	}
	return nil
}

func (s *standby) families() (out []string) {
	for _, b := range s.Members {
		out = append(out, b.Family)
	}
	return out
}

func (s *standby) adopting() bool {
	return slices.ContainsFunc(s.Members, func(b member) bool { return b.Adopting != 0 })
}

// oldest returns the oldest Applied of the members that have one. They differ only after two standbys were merged.
func (s *standby) oldest() (out applied) {
	for _, b := range s.Members {
		if b.Applied.Cut != 0 && (out.Cut == 0 || b.Applied.Backup.ID < out.Backup.ID) {
			out = b.Applied
		}
	}
	return out
}

// clean reports whether the volume has the content of Applied. That is none if the volume is new.
func (b *member) clean(v *catalog.VolumeRecord) bool {
	return b.CleanAt == v.Access && v.Clone.Work.Kind != snapshots.WorkRollback
}

// put adds a standby's record to x. A standby without members is removed.
func (m *Manager) put(x *metastore.Tx, s *standby) {
	key := fmt.Sprintf("%016x", s.ID)
	if len(s.Members) == 0 {
		x.Delete(standbyTable, key)
	} else {
		x.Put(standbyTable, key, s)
	}
	x.Apply(func() {
		m.records.standbys[s.ID] = s
		m.note(s.ID, func(st *status) { st.settled = "" })
		if len(s.Members) == 0 {
			delete(m.records.standbys, s.ID)
			m.mu.Lock()
			delete(m.mu.status, s.ID)
			m.mu.Unlock()
		}
		close(m.records.news)
		m.records.news = make(chan struct{})
		m.wake()
	})
}

// note calls f with the status of a standby, unless that is gone. The caller holds the lock.
func (m *Manager) note(id uint64, f func(*status)) {
	if m.records.standbys[id] == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.mu.status[id] == nil {
		m.mu.status[id] = &status{failed: map[string]time.Time{}}
	}
	f(m.mu.status[id])
}

// noteUnlocked is note for a caller without the lock.
func (m *Manager) noteUnlocked(id uint64, f func(*status)) {
	m.w.RLock()
	defer m.w.RUnlock()
	m.note(id, f)
}

// The functions below read records. Their caller holds the turn or the lock.

// volumesOf returns the volumes of a standby in the order of its members, without those that no longer belong to it.
func (m *Manager) volumesOf(s *standby) (out []*catalog.VolumeRecord) {
	for _, b := range s.Members {
		if v := m.volumes.Get(b.Volume); v != nil && v.Clone.Inbound.Owner == s.ID {
			out = append(out, v)
		}
	}
	return out
}

// settled returns the volumes of all members, or an error if the standby must not change them now.
func (m *Manager) settled(s *standby) ([]*catalog.VolumeRecord, error) {
	volumes := m.volumesOf(s)
	for _, v := range volumes {
		if err := m.o.Catalog.Admit(v, catalog.OpReceive); err != nil {
			return nil, err
		}
	}
	if len(volumes) < len(s.Members) {
		return nil, apierr.New(apierr.Precondition, "the standby is being corrected after a metadata restore: try again in a moment")
	}
	return volumes, nil
}

// label returns the names of a standby's volumes, as the commands take them.
func (m *Manager) label(s *standby) string { return nameList(m.volumesOf(s)) }

// currentNames replaces each naa:HEX that refers to a volume with its name. The caller holds the turn or the lock.
func (m *Manager) currentNames(names []string) []string {
	names = slices.Clone(names)
	for i, name := range names {
		if v, err := m.volumes.Named(name); err == nil {
			names[i] = v.Name
		}
	}
	return names
}

// find returns the standby to which all named volumes belong. If verb is not empty, they must be all of its volumes.
func (m *Manager) find(names []string, verb string) (s *standby, err error) {
	if len(names) == 0 {
		return nil, apierr.New(apierr.Invalid, "the volume name is missing")
	}
	names = m.currentNames(names)
	for i, name := range names {
		v, err := m.volumes.Named(name)
		if err != nil {
			return nil, err
		}
		switch own := m.records.standbys[v.Clone.Inbound.Owner]; {
		case slices.Contains(names[:i], name):
			return nil, apierr.New(apierr.Invalid, "volume %q is specified twice", name)
		case own == nil && v.Clone.Inbound.Kind == snapshots.InboundStandby:
			return nil, v.Clone.Inbound.Refusal(name)
		case own == nil:
			return nil, apierr.New(apierr.NotFound, "volume %q is not a standby volume: see ashlar standby list", name)
		case s != nil && s != own:
			return nil, apierr.New(apierr.Invalid, "volumes %q and %q belong to different standbys: run the command once for each (see ashlar standby list)", names[0], name)
		default:
			s = own
		}
	}
	if verb != "" && len(names) < len(m.volumesOf(s)) {
		return nil, apierr.New(apierr.Invalid, "the standby has more volumes, which belong together: specify all of them (ashlar standby %s %s)", verb, m.label(s))
	}
	return s, nil
}

// checkUnfollowed refuses the removal of a repository that a standby follows.
func (m *Manager) checkUnfollowed(_ *metastore.Tx, r *jobs.Repository) error {
	for _, s := range m.records.standbys {
		if s.Repository == r.Name {
			return apierr.New(apierr.Precondition, "standby %s follows repository %q: promote or delete it first (see ashlar standby list)", m.label(s), r.Name)
		}
	}
	return nil
}

// protection keeps package backups from deleting the snapshots that a standby may need.
func (m *Manager) protection(r *snapshots.Record) snapshots.Protection {
	v := m.volumes.Get(r.Volume)
	if v == nil {
		return snapshots.Protection{}
	}
	s := m.records.standbys[v.Clone.Inbound.Owner]
	base := s != nil && slices.ContainsFunc(s.Members, func(b member) bool { return b.Volume == r.Volume && b.Base.Cut == r.Cut })
	return snapshots.Protection{Retain: base || v.Clone.Inbound.Owns(r)}
}

// nextStep returns the step that a standby has to take apart from its job, or nil.
func (m *Manager) nextStep(s *standby) func(context.Context, *standby) error {
	reconciling := func(b member) bool {
		v := m.volumes.Get(b.Volume)
		return v != nil && v.Restore.Pending != ""
	}
	switch {
	case slices.ContainsFunc(s.Members, reconciling): // only the copysets know whether it is still inbound (invariant 6)
		return nil
	case m.repaired(s) != nil:
		return m.repair
	case s.Job != 0:
		return nil
	case s.adopting():
		return m.adopt
	case s.Promoting == stopping:
		return m.fenceForPromotion
	case s.Promoting == fencing:
		return m.rewind
	case s.Promoting == rewinding:
		return m.release
	case len(m.garbage(s)) > 0:
		return m.collect
	}
	return nil
}

// advance takes the steps of a standby, until one fails or changes nothing.
func (m *Manager) advance(ctx context.Context, id uint64) {
	var last *standby
	for ctx.Err() == nil {
		var step func(context.Context, *standby) error
		m.w.RLock()
		s := m.records.standbys[id]
		if s != nil && s != last {
			step = m.nextStep(s)
		}
		m.w.RUnlock()
		last = s
		if step == nil {
			return
		}
		err := step(ctx, s)
		m.noteUnlocked(id, func(st *status) {
			if err != nil && st.stepError == "" && ctx.Err() == nil {
				m.o.Log.Warn("standby is stuck, retrying", zap.String("volumes", m.label(s)), zap.Error(err))
			}
			st.stepError = text(err)
		})
	}
}

func text(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// change calls f with a copy of a standby's record and its volumes, and stores the copy. It does nothing if the record
// has changed, because the step is then chosen again.
func (m *Manager) change(ctx context.Context, s *standby, f func(*metastore.Tx, *standby, []*catalog.VolumeRecord) error) error {
	return m.update(ctx, func(x *metastore.Tx) error {
		if m.records.standbys[s.ID] != s {
			return nil
		}
		volumes, err := m.settled(s)
		if err != nil {
			return err
		}
		next := s.clone()
		if err := f(x, next, volumes); err != nil {
			return err
		}
		m.put(x, next)
		return nil
	})
}

// repaired returns the record of a standby after a metadata restore, or nil if it is correct. Volumes that were promoted
// or deleted after the metadata backup leave it, and its promotion has to be requested again.
func (m *Manager) repaired(s *standby) *standby {
	next := s.clone()
	next.Members = nil
	if s.Job != 0 && m.o.Jobs.Job(s.Job) == nil {
		next.Job = 0
	}

	for _, b := range s.Members {
		v := m.volumes.Get(b.Volume)
		if v == nil || v.Clone.Inbound.Owner != s.ID {
			continue
		}
		if b.Adopting != 0 && b.Adopting != v.Clone.Inbound.FlagNumber { // the failback has written to it since
			b.Adopting = 0
		}
		if v.Access.Era() > s.Era { // the metadata was restored after the promotion began
			next.Promoting = ""
		}
		next.Members = append(next.Members, b)
	}

	if next.Promoting == s.Promoting && next.Job == s.Job && slices.Equal(next.Members, s.Members) {
		return nil
	}
	return next
}

func (m *Manager) repair(ctx context.Context, s *standby) error {
	return m.update(ctx, func(x *metastore.Tx) error {
		if next := m.repaired(s); m.records.standbys[s.ID] == s && next != nil {
			m.put(x, next)
		}
		return nil
	})
}

// garbage returns the snapshots that a standby without a job no longer needs.
func (m *Manager) garbage(s *standby) (out []*snapshots.Record) {
	for _, b := range s.Members {
		v := m.volumes.Get(b.Volume)
		for _, r := range m.o.Catalog.Snapshots.Records(b.Volume) {
			done := r.State == snapshots.Ready || r.State == snapshots.Incomplete
			onlyCopy := r.Recovered && m.snapshot(b.Volume, b.Applied.Cut) == nil // perhaps, until a backup has been applied again
			needed := onlyCopy || r.Cut == b.Applied.Cut || r.Cut == b.Base.Cut
			if v != nil && done && !needed && v.Clone.Inbound.Owns(r) {
				out = append(out, r)
			}
		}
	}
	return out
}

// collect deletes the garbage of a standby.
func (m *Manager) collect(ctx context.Context, s *standby) error {
	return m.update(ctx, func(x *metastore.Tx) error {
		if m.records.standbys[s.ID] != s {
			return nil
		}
		for _, r := range m.garbage(s) {
			if x.Len() < groupMax {
				m.o.Catalog.Snapshots.DropOwned(x, r)
			}
		}
		return nil
	})
}

// takeSnapshot takes a snapshot of fenced volumes, and returns its cut. call is the prefix of its call id.
func (m *Manager) takeSnapshot(ctx context.Context, volumes []*catalog.VolumeRecord, wanted, call string) (uint64, error) {
	q := &snapshots.CreateRequest{
		Volumes: sortedNames(volumes), Name: wanted, Rollback: true, ForBackup: call == snapshots.StandbyCall,
		Call: call + rand.Text(), // a failure is remembered under its id
	}

	taken := func(v *catalog.VolumeRecord) bool {
		return slices.ContainsFunc(m.o.Catalog.Snapshots.Records(v.ID), func(r *snapshots.Record) bool { return r.Name == q.Name })
	}
	m.w.RLock()
	for n := 2; slices.ContainsFunc(volumes, taken); n++ {
		q.Name = fmt.Sprintf("%s-%d", wanted, n)
	}
	m.w.RUnlock()

	all, err := m.o.Catalog.Snapshots.Create(ctx, q)
	if err != nil {
		return 0, jobs.Wait("cannot take a snapshot: %v", err)
	}
	return all[0].Records[0].Cut, nil
}

// Standbys returns the standbys, sorted by the name of their first volume. The caller holds neither the turn nor the lock.
func (m *Manager) Standbys() (out []*metav1.Standby) {
	m.w.RLock()
	defer m.w.RUnlock()
	if len(m.records.standbys) == 0 {
		return nil
	}
	clones := m.testClones()
	for _, s := range m.records.standbys {
		if msg := m.message(s, clones[s.ID]); len(msg.GetVolumes()) > 0 {
			out = append(out, msg)
		}
	}
	slices.SortFunc(out, func(a, b *metav1.Standby) int { return strings.Compare(a.GetVolumes()[0], b.GetVolumes()[0]) })
	return out
}

// testClones returns the clones of standby volumes, by the id of the standby.
func (m *Manager) testClones() map[uint64][]*catalog.VolumeRecord {
	out := map[uint64][]*catalog.VolumeRecord{}
	for _, v := range m.volumes.All() {
		base := v.Clone.Origin.Base()
		from := m.volumes.Get(m.o.Catalog.Snapshots.OwnerOf(base.Volume))
		isClone := from != nil && from != v
		if isClone && base.Version > from.Clone.Inbound.FlagNumber { // an older base is from before the failback
			out[from.Clone.Inbound.Owner] = append(out[from.Clone.Inbound.Owner], v)
		}
	}
	return out
}

func (m *Manager) message(s *standby, clones []*catalog.VolumeRecord) *metav1.Standby {
	volumes := m.volumesOf(s)
	last := s.oldest()
	out := &metav1.Standby{Volumes: sortedNames(volumes), Repository: s.Repository, Cluster: s.Cluster, Job: s.Job, Clones: sortedNames(clones)}
	if _, err := m.promotable(s); err == nil && last.Backup.ID != "" {
		out.Applied = last.Backup.ID
		out.AppliedUnixMs = last.TakenUnixMs
	}

	switch {
	case s.Promoting != "":
		out.State = apistate.StandbyPromoting
	case s.adopting():
		out.State = apistate.StandbyPreparing
	case out.Applied == "":
		out.State = apistate.StandbySyncing
	default:
		out.State = apistate.StandbyFollowing
	}

	for _, b := range s.Members {
		v := m.volumes.Get(b.Volume)
		for _, r := range m.o.Catalog.Snapshots.Records(b.Volume) {
			if v != nil && r.State == snapshots.Ready && (r.Cut == b.Kept || r.Request == salvageCall) {
				out.Kept = append(out.Kept, v.Name+"@"+r.Name)
			}
		}
	}
	for _, v := range volumes {
		out.SnapshotBytes += m.volumes.KeptBytes(v)
	}

	stuck := ""
	if j, err := m.o.Jobs.Show(s.Job); s.Job != 0 && err == nil {
		out.Done = j.GetDone()
		out.Total = j.GetTotal()
		stuck = j.GetError()
	}
	m.note(s.ID, func(st *status) {
		out.Newest, out.Error = st.newest, st.stepError
		if s.Promoting == "" {
			out.Error = cmp.Or(st.stepError, stuck, st.jobError, st.nameError, st.pollError, st.joinError)
			out.IntervalSeconds = st.head.GetIntervalSeconds()
			out.Overdue = out.GetApplied() != "" && st.interval() > 0 && backuporder.Late(time.UnixMilli(last.TakenUnixMs), time.Now(), st.interval())
		}
		if !st.checked.IsZero() {
			out.CheckedUnixMs = st.checked.UnixMilli()
		}
	})
	return out
}
