package restores

import (
	"context"
	"slices"
	"strconv"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// testsMax bounds the old versions that the test clones of a volume keep. They count as snapshots, and the standby must not
// run out of those.
const testsMax = 16

// Test creates writable clones of the last backup that a standby has applied, and returns when hosts can use them.
func (m *Manager) Test(ctx context.Context, volumes []string, suffix, call string) (*metav1.TestStandbyReply, error) {
	if suffix == "" {
		return nil, apierr.New(apierr.Invalid, "the clones need a suffix for their names, such as -test")
	}
	out := &metav1.TestStandbyReply{}
	var clones []layout.VolumeID
	err := m.update(ctx, func(x *metastore.Tx) error {
		s, err := m.find(volumes, "")
		if err != nil {
			return err
		}
		for _, name := range m.currentNames(volumes) {
			id, from, err := m.addClone(x, s, name, name+suffix, call)
			if err != nil {
				return err
			}
			clones, out.Volumes = append(clones, id), append(out.Volumes, name+suffix)
			out.Backup = from.Backup.ID
			out.TakenUnixMs = from.TakenUnixMs
		}
		return nil
	})
	for i := 0; i < len(clones) && err == nil; i++ {
		err = m.o.Catalog.Clones.AwaitClone(ctx, clones[i], call)
	}
	return out, err
}

// addClone adds a test clone to x, unless an earlier attempt of the call has created it.
func (m *Manager) addClone(x *metastore.Tx, s *standby, volume, name, call string) (layout.VolumeID, applied, error) {
	v, err := m.volumes.Named(volume)
	if err != nil {
		return 0, applied{}, err
	}
	from := s.Members[slices.IndexFunc(s.Members, func(b member) bool { return b.Volume == v.ID })].Applied
	if clone, err := m.volumes.Named(name); err == nil && call != "" && clone.Request == call {
		if !slices.Contains(clone.Clone.Bases(), layout.Base{Volume: v.CopyID(), Version: from.Cut}) {
			from = applied{} // the standby has moved on
		}
		return clone.ID, from, nil
	}
	if err := names.Volume(name); err != nil {
		return 0, from, err
	}
	if _, err := m.settled(s); err != nil {
		return 0, from, err
	}
	r := m.snapshot(v.ID, from.Cut)
	if r == nil {
		return 0, from, apierr.New(apierr.Precondition, "no backup of volume %q has been applied yet: wait for that (ashlar standby list)", volume)
	}
	if err := m.checkTests(s, v.CopyID()); err != nil {
		return 0, from, err
	}
	id, err := m.o.Catalog.Clones.AddClone(x, r, name, call)
	return id, from, err
}

// checkTests returns an error if the test clones of a volume keep too many versions.
func (m *Manager) checkTests(s *standby, id layout.VolumeID) error {
	var commands []string
	versions := map[uint64]bool{}
	for _, c := range m.testClones()[s.ID] {
		if base := c.Clone.Origin.Base(); base.Volume != id {
			continue
		}
		versions[c.Clone.Origin.Base().Version] = true
		if c.Trash != nil {
			commands = append(commands, "ashlar volume purge "+strconv.FormatUint(uint64(c.ID), 10))
		} else {
			commands = append(commands, "ashlar volume delete "+c.Name+" --now")
		}
	}
	if len(versions) < testsMax {
		return nil
	}
	return apierr.New(apierr.Exhausted, "test clones keep the data of %d backups, which is the limit. Clones in the trash count too. Delete some first: %s",
		len(versions), listed(commands, "; "))
}
