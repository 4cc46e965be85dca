package proxmox

import (
	"context"
	"fmt"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// The names of snapshots. Others belong to administrators, schedules and backups.
const (
	snapshotPrefix   = "pve."
	templateSnapshot = "pve-template"
	rollbackSnapshot = "pve-before-rollback"
)

// Snapshot takes a snapshot of a disk.
func (s *Storage) Snapshot(ctx context.Context, disk, name string) error {
	if err := checkNames(disk, name); err != nil {
		return err
	}
	v, err := s.volume(ctx, disk)
	if err != nil {
		return err
	}
	if err = s.takeSnapshot(ctx, v, snapshotPrefix+name); is(err, codes.AlreadyExists) {
		return fmt.Errorf("disk %s already has a snapshot %s: choose another name or, if Proxmox VE does not list it, "+
			"run: ashlar volume snapshot delete %s@%s", disk, name, v.GetName(), snapshotPrefix+name)
	}
	return err
}

// DeleteSnapshot deletes a snapshot. It succeeds if the snapshot or its disk does not exist.
func (s *Storage) DeleteSnapshot(ctx context.Context, disk, name string) error {
	v, err := s.volume(ctx, disk)
	if err != nil {
		return except(codes.NotFound, err)
	}
	snapshot, err := s.snapshot(ctx, v, name)
	if err != nil {
		return except(codes.NotFound, err)
	}
	reader, err := s.Admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: s.readerName(v, snapshot)})
	if err == nil {
		err = s.dropReader(ctx, reader)
	}
	if err := except(codes.NotFound, err); err != nil {
		return err
	}
	return s.dropSnapshot(ctx, v, snapshot.GetName())
}

// CheckRollback returns an error if Rollback would be refused even after the guest has stopped.
func (s *Storage) CheckRollback(ctx context.Context, disk, name string) error {
	_, err := s.planRollback(ctx, disk, name)
	return err
}

func (s *Storage) planRollback(ctx context.Context, disk, name string) (*metav1.Volume, error) {
	v, err := s.volume(ctx, disk)
	if err != nil {
		return nil, err
	}
	if _, err := s.snapshot(ctx, v, name); err != nil {
		return nil, err
	}
	return v, s.checkRelease(v)
}

// Rollback reverts a disk to a snapshot. Later snapshots stay. The current content is discarded, as Proxmox VE expects.
func (s *Storage) Rollback(ctx context.Context, disk, name string) error {
	v, err := s.planRollback(ctx, disk, name)
	if err != nil {
		return err
	}
	if err := s.release(ctx, v); err != nil {
		return err
	}
	if err := s.dropSnapshot(ctx, v, rollbackSnapshot); err != nil {
		return err
	}
	v, err = s.Admin.RollbackVolume(ctx, &metav1.RollbackVolumeRequest{
		Name: byNAA(v), Snapshot: snapshotPrefix + name, KeepAs: rollbackSnapshot,
	})
	if err != nil {
		return err
	}
	if err := s.dropSnapshot(ctx, v, rollbackSnapshot); err != nil { // an error would leave the guest's other disks behind
		s.Warn("the snapshot %s@%s stays until the next rollback: %s", v.GetName(), rollbackSnapshot, status.Convert(err).Message())
	}
	s.shortenChain(ctx, v)
	return nil
}

// shortenChain starts to flatten v if it has many bases, so that rollbacks and clones can be repeated indefinitely.
func (s *Storage) shortenChain(ctx context.Context, v *metav1.Volume) {
	if !apistate.FlattenAdvised(v) {
		return
	}
	if _, err := s.Admin.FlattenVolume(ctx, &metav1.FlattenVolumeRequest{Name: byNAA(v)}); err != nil {
		s.Warn("volume %s has a long chain of bases: run ashlar volume flatten %[1]s (%s)", v.GetName(), status.Convert(err).Message())
	}
}

// snapshot returns the snapshot that has a name in Proxmox VE, or an error with the code NotFound.
func (s *Storage) snapshot(ctx context.Context, v *metav1.Volume, name string) (*metav1.Snapshot, error) {
	snapshot, err := s.showSnapshot(ctx, v, snapshotPrefix+name)
	if is(err, codes.NotFound) {
		return nil, status.Errorf(codes.NotFound, "disk %s has no snapshot %s: see ashlar volume snapshot list %s",
			s.describe(v).Name, name, v.GetName())
	}
	return snapshot, err
}

func (s *Storage) showSnapshot(ctx context.Context, v *metav1.Volume, name string) (*metav1.Snapshot, error) {
	return s.Admin.ShowSnapshot(ctx, &metav1.ShowSnapshotRequest{Volume: byNAA(v), Name: name, NoSpace: true})
}

func (s *Storage) takeSnapshot(ctx context.Context, v *metav1.Volume, name string) error {
	_, err := s.Admin.CreateSnapshot(ctx, &metav1.CreateSnapshotRequest{Volumes: []string{byNAA(v)}, Name: name})
	return err
}

func (s *Storage) dropSnapshot(ctx context.Context, v *metav1.Volume, name string) error {
	_, err := s.Admin.DeleteSnapshot(ctx, &metav1.DeleteSnapshotRequest{Volumes: []string{byNAA(v)}, Name: name})
	return except(codes.NotFound, err)
}

// A reader is the temporary clone through which a snapshot is read, because only volumes can be bound. Its name has the
// snapshot's cut, so a later snapshot with the same name gets another one.

func (s *Storage) readerPrefix(v *metav1.Volume) string {
	return s.volumeName(fmt.Sprintf("snapshot-%d-", v.GetId()))
}

func (s *Storage) readerName(v *metav1.Volume, snapshot *metav1.Snapshot) string {
	return fmt.Sprint(s.readerPrefix(v), snapshot.GetCut())
}

// isReader reports whether v is a reader whose name begins with prefix.
func isReader(v *metav1.Volume, prefix string) bool {
	rest, ok := strings.CutPrefix(v.GetName(), prefix)
	return ok && strings.Trim(rest, "0123456789-") == "" && v.GetState() != metav1.VolumeState_VOLUME_STATE_DELETING
}

// reader returns the reader of a snapshot, which it creates if necessary.
func (s *Storage) reader(ctx context.Context, v *metav1.Volume, name string) (*metav1.Volume, error) {
	snapshot, err := s.snapshot(ctx, v, name)
	if err != nil {
		return nil, err
	}
	show := &metav1.ShowVolumeRequest{Name: s.readerName(v, snapshot)}
	if reader, err := s.Admin.ShowVolume(ctx, show); !is(err, codes.NotFound) {
		return reader, err
	}
	reader, err := s.Admin.CloneVolume(ctx, &metav1.CloneVolumeRequest{
		Volume: byNAA(v), Snapshot: snapshot.GetName(), Name: show.GetName(), Labels: temporaryLabels(),
	})
	switch {
	case is(err, codes.AlreadyExists): // another task reads the same snapshot
		return s.Admin.ShowVolume(ctx, show)
	case is(err, codes.ResourceExhausted):
		return nil, fmt.Errorf("reading a snapshot needs a temporary clone of it: %s", status.Convert(err).Message())
	}
	return reader, err
}

func (s *Storage) dropReader(ctx context.Context, reader *metav1.Volume) error {
	if err := s.release(ctx, reader); err != nil {
		return err
	}
	_, err := s.Admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: byNAA(reader), Now: true, WithSnapshots: true})
	return except(codes.NotFound, err)
}

// releaseWithReaders releases a disk, and deletes the readers of its snapshots.
func (s *Storage) releaseWithReaders(ctx context.Context, v *metav1.Volume) error {
	if err := s.release(ctx, v); err != nil {
		return err
	}
	r, err := s.Admin.ListVolumes(ctx, &metav1.ListVolumesRequest{})
	if err != nil {
		return err
	}
	for _, other := range r.GetVolumes() {
		if isReader(other, s.readerPrefix(v)) {
			if err := s.dropReader(ctx, other); err != nil {
				return err
			}
		}
	}
	return nil
}
