package snapshots

import (
	"context"
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// withoutCopysets returns a placement in which the absent copysets are replaced by another copyset of m. The content
// stays the same, because a version has no blocks in a copyset that lacks it, and no blocks of a chunk outside the
// chunk's own copyset.
func withoutCopysets(m *layout.Map, absent []layout.CopysetID) *layout.Map {
	if len(absent) == 0 {
		return m
	}
	present := slices.DeleteFunc(m.Copysets(), func(c layout.CopysetID) bool { return slices.Contains(absent, c) })
	if len(present) == 0 {
		return m
	}
	out := *m
	out.Ranges = slices.Clone(m.Ranges)
	for i := range out.Ranges {
		list := slices.Clone(out.Ranges[i].Copysets)
		for k, c := range list {
			if slices.Contains(absent, c) {
				list[k] = present[0]
			}
		}
		out.Ranges[i].Copysets = list
	}
	return &out
}

// Records returns all records of a volume, sorted by cut. The caller holds the turn or the lock, and must not modify
// them.
func (s *Snapshots) Records(id layout.VolumeID) []*Record { return s.of(id) }

// Replace stores records that the reconciliation of a volume has corrected or found. A name that is already in use gets
// a numeric suffix.
func (s *Snapshots) Replace(ctx context.Context, records []*Record) error {
	for _, r := range records {
		err := s.update(ctx, func(x *metastore.Tx) error {
			next := *r
			if other := s.find(r.Volume, r.Name); r.State != Deleting && other != nil && other.Cut != r.Cut {
				next.Name = s.freeName(r.Name, r.Volume)
			}
			s.RaiseNextCut(x, r.Cut+1)
			s.put(x, &next)
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// deletable returns the named snapshot of a volume, or an error if it cannot be deleted.
func (s *Snapshots) deletable(v *Volume, name string) (*Record, error) {
	if err := s.o.Volumes.Admit(v.Map.Volume, OpDeleteSnapshot); err != nil {
		return nil, err
	}
	switch r := s.find(v.Map.Volume, name); {
	case r != nil && v.Receiving.Owns(r):
		return nil, apierr.New(apierr.Precondition, "snapshot %s@%s belongs to a standby, which deletes it when it has applied a newer backup", v.Name, name)
	case r != nil && r.State == Incomplete:
		return r, nil
	}
	return s.ready(v, name)
}

// DeleteRecovered deletes the snapshots of a volume that were found in its copysets after a metadata restore. The
// result is as for Delete.
func (s *Snapshots) DeleteRecovered(ctx context.Context, volume string) (pending []layout.CopysetID, err error) {
	v, err := s.listDeletable(volume)
	if err != nil {
		return nil, err
	}
	for _, r := range v.Records {
		if !r.Recovered || r.State == Deleting || v.Receiving.Owns(r) {
			continue
		}
		left, err := s.Delete(metastore.WithRequest(ctx, ""), []string{v.Name}, r.Name)
		if err != nil && !apierr.Is(err, apierr.NotFound) {
			return nil, err
		}
		pending = append(pending, left...)
	}
	return pending, nil
}

// listDeletable returns a volume with its records, or an error if its state forbids deleting snapshots.
func (s *Snapshots) listDeletable(name string) (VolumeSnapshots, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	v, err := s.o.Volumes.Named(name)
	if err != nil {
		return VolumeSnapshots{}, err
	}
	if err := s.o.Volumes.Admit(v.Map.Volume, OpDeleteSnapshot); err != nil {
		return VolumeSnapshots{}, err
	}
	return VolumeSnapshots{v, s.of(v.Map.Volume)}, nil
}
