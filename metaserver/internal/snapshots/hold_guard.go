package snapshots

import (
	"context"
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// Protection says why a snapshot is still needed. The zero value means that it is not.
type Protection struct {
	// Job is the id of a job that reads the snapshot, and Kind is the job's kind. Without force, neither the snapshot nor
	// its volume can be deleted.
	Job  uint64
	Kind string
	// Retain only prevents automatic deletion.
	Retain bool
}

// Guard registers a function that protects snapshots. It is called with the turn or the lock held, so it must not take
// either. Register all guards before Run is called.
func (hs *Holds) Guard(guard func(*Record) Protection) { hs.guards = append(hs.guards, guard) }

// inUse reports whether a snapshot must not be deleted automatically. The caller holds the turn or the lock.
func (s *Snapshots) inUse(r *Record) bool {
	return s.o.Volumes.Awaited(r.Base()) || s.Holds.holder(r, true) != nil ||
		slices.ContainsFunc(s.Holds.guards, func(guard func(*Record) Protection) bool { return guard(r) != Protection{} })
}

// checkUnguarded returns an error if a job reads a snapshot.
func (hs *Holds) checkUnguarded(v *Volume, r *Record) error {
	for _, guard := range hs.guards {
		if p := guard(r); p.Job != 0 {
			return apierr.New(apierr.Precondition, "snapshot %s@%s is in use by %s job %d: wait for the job, or cancel it (ashlar backup cancel %[4]d)",
				v.Name, r.Name, p.Kind, p.Job)
		}
	}
	return nil
}

// DeleteUnused deletes the snapshots that were taken only for a backup and are no longer in use.
func (s *Snapshots) DeleteUnused(ctx context.Context) (err error) {
	for more := true; more && err == nil; {
		err = s.update(ctx, func(x *metastore.Tx) error {
			unused := s.unused()
			more = len(unused) > volumesMax
			for _, r := range unused[:min(len(unused), volumesMax)] {
				s.put(x, r.in(Deleting))
			}
			return nil
		})
	}
	return err
}

// unused returns the snapshots for DeleteUnused. As with a schedule, those from before a recent metadata restore are
// kept. The caller holds the turn.
func (s *Snapshots) unused() (out []*Record) {
	for id, l := range s.mu.volumes {
		if l.ForBackup == 0 {
			continue
		}
		v := s.o.Volumes.Get(id)
		for _, r := range l.records {
			if r.ForBackup && r.State == Ready && v != nil && !v.Reconciling && r.Cut >= v.KeepBelow && !s.inUse(r) {
				out = append(out, r)
			}
		}
	}
	return out
}
