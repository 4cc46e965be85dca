package fills

import (
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio/direct"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
)

// source is a volume's fill as its record has it.
type source struct {
	v *catalog.VolumeRecord
	// spec lacks the pass. It is nil if workers cannot reach the source, and problem then says why.
	spec    *metav1.FillSpec
	problem string
	// pause is why the pass has to wait, or empty.
	pause string
}

// sources returns the fills of the volumes outside the trash.
func (m *Manager) sources() (out []*source) {
	m.w.RLock()
	for _, v := range m.o.Catalog.Fills.All() {
		if v.Trash != nil || !v.Clone.Filling() {
			continue
		}
		s := &source{v: v}
		var err error
		if s.spec, err = m.specOf(v); err != nil {
			s.problem = err.Error()
		}
		out = append(out, s)
	}
	m.w.RUnlock()

	for _, s := range out {
		if err := m.o.Catalog.Fills.CheckSpace(s.v); err != nil && s.spec != nil {
			s.pause, s.spec.Paused = err.Error(), true
		}
	}
	return out
}

// specOf returns a volume's fill for workers. The caller holds the lock.
func (m *Manager) specOf(v *catalog.VolumeRecord) (*metav1.FillSpec, error) {
	o := &v.Clone.Origin
	spec := &metav1.FillSpec{
		Volume: uint64(v.ID), Number: o.Number, Name: v.Name, Target: direct.VersionMessage(o.FillMap(v.Content().Map), 0), Stopped: o.Fill.Stopped != "",
	}
	switch f := o.Fill; {
	case f.Backup != nil:
		name, access, err := m.o.Jobs.Repositories.Access(f.Backup.RepositoryID)
		if apierr.Is(err, apierr.NotFound) {
			err = fmt.Errorf("the cluster lacks repository %s since a metadata restore: add it again (ashlar repository add)", f.Backup.Repository)
		}
		if err != nil {
			return nil, err
		}
		spec.Source = &metav1.FillSpec_Backup{Backup: &metav1.BackupSource{
			Cluster: m.o.Jobs.Cluster(), Repository: name, RepositoryId: f.Backup.RepositoryID, Access: access, AsOfUnixMs: f.Backup.AsOfUnixMs,
			Backup: &metav1.BackupRef{Cluster: f.Backup.Cluster, Family: f.Backup.Family, Id: f.Backup.ID},
		}}
	case f.LUN != nil:
		login, err := m.openLogin(v.Name, f.LUN)
		if err != nil {
			return nil, err
		}
		spec.Source = &metav1.FillSpec_Lun{Lun: &metav1.LunSource{
			Access: m.access(f.LUN.URL, login), Size: uint64(o.Size), LogicalBlock: v.LogicalBlock, Identity: f.LUN.Identity.Message(),
			NoReservation: f.LUN.NoReservation, Fingerprint: f.LUN.Fingerprint,
		}}
	default:
		all := m.o.Catalog.Snapshots
		from := m.o.Catalog.Volumes.Record(all.OwnerOf(f.Snapshot.Volume))
		r := all.Numbered(all.OwnerOf(f.Snapshot.Volume), f.Snapshot.Version)
		if from == nil || from.Deleting || from.Restore.Pending != "" || r == nil || r.State != snapshots.Ready {
			return nil, errors.New("the snapshot has not been found since a metadata restore")
		}
		placed := r.Map(&snapshots.Volume{Map: from.Content().Map})
		placed.Size = o.Size
		spec.Source = &metav1.FillSpec_Snapshot{Snapshot: direct.VersionMessage(placed, r.Cut)}
	}
	return spec, nil
}

// sealLogin returns a login for LUNSource.SealedLogin.
func (m *Manager) sealLogin(url string, login *metav1.SanLogin) ([]byte, error) {
	plain, err := proto.Marshal(login)
	switch {
	case err != nil || len(plain) == 0:
		return nil, err
	case m.o.Sealer == nil:
		return nil, apierr.New(apierr.Precondition, "the metaserver has no key to encrypt CHAP secrets with: set its seal-key-file")
	}
	return m.o.Sealer.Seal(string(plain), catalog.LoginPlace(url)), nil
}

// openLogin returns the login for the LUN of a volume, or nil if it needs none.
func (m *Manager) openLogin(volume string, lun *snapshots.LUNSource) (*metav1.SanLogin, error) {
	if len(lun.SealedLogin) == 0 {
		return nil, nil
	}
	if m.o.Sealer != nil {
		login := &metav1.SanLogin{}
		plain, err := m.o.Sealer.Open(lun.SealedLogin, catalog.LoginPlace(lun.URL))
		if err == nil && proto.Unmarshal([]byte(plain), login) == nil {
			return login, nil
		}
	}
	return nil, apierr.New(apierr.Precondition, "the CHAP secrets for the LUN were encrypted with another seal key: "+
		"give them again (ashlar volume fill %s --chap-file FILE)", volume)
}

// checkUnneeded refuses the removal of a repository from which a volume is being filled.
func (m *Manager) checkUnneeded(_ *metastore.Tx, r *jobs.Repository) error {
	for _, volume := range m.o.Catalog.Fills.Backups(r.ID) {
		return catalog.FillNeeds(volume, "repository "+r.Name)
	}
	return nil
}
