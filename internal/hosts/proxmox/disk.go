package proxmox

import (
	"context"
	"fmt"
	"regexp"

	"google.golang.org/grpc/codes"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/labels"
)

// fleecePattern matches the scratch disks of a running backup.
var fleecePattern = regexp.MustCompile(`^vm-[0-9]+-fleece-[0-9]+$`)

// temporaryLabels returns the labels of a temporary volume. A scheduled snapshot or backup would prevent its deletion.
func temporaryLabels() map[string]string {
	return map[string]string{labels.DefaultSchedule: labels.Off}
}

// Allocate creates a disk of size bytes for a guest. An empty name selects the first free one.
func (s *Storage) Allocate(ctx context.Context, guest, name string, size uint64) (*Disk, error) {
	name, err := s.newName(ctx, guest, name)
	if err != nil {
		return nil, err
	}
	q := &metav1.CreateVolumeRequest{Name: s.volumeName(name), Size: size, Pool: s.Pool}
	if fleecePattern.MatchString(name) {
		q.Labels = temporaryLabels()
		q.Reserve = new(false) // it has the size of its disk, and holds only what changes during a backup
	}
	v, err := s.Admin.CreateVolume(ctx, q)
	return s.describe(v), err
}

// Free moves a disk to the trash with its snapshots. It succeeds if the disk does not exist. Linked clones keep their data.
func (s *Storage) Free(ctx context.Context, disk string) error {
	return s.free(ctx, disk, fleecePattern.MatchString(disk))
}

func (s *Storage) free(ctx context.Context, disk string, bypassTrash bool) error {
	v, err := s.volume(ctx, disk)
	if err != nil {
		return except(codes.NotFound, err)
	}
	if err := s.releaseWithReaders(ctx, v); err != nil {
		return err
	}
	_, err = s.Admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: byNAA(v), WithSnapshots: true, Now: bypassTrash})
	return err
}

// Resize enlarges a disk to size bytes, and its device if it is active on this node. Other nodes follow at their next
// activation.
func (s *Storage) Resize(ctx context.Context, disk string, size uint64) error {
	v, err := s.volume(ctx, disk)
	switch {
	case err != nil:
		return err
	case isTemplate(disk):
		return fmt.Errorf("disk %s belongs to a template, and is read-only: resize its clones instead", disk)
	case size != v.GetSize():
		if v, err = s.Admin.ResizeVolume(ctx, &metav1.ResizeVolumeRequest{Name: byNAA(v), Size: size, Confirmed: new(true)}); err != nil {
			return err
		}
	}
	return s.grow(ctx, v)
}

// Rename gives a disk to a guest. An empty name selects the first free one.
func (s *Storage) Rename(ctx context.Context, disk, guest, name string) (*Disk, error) {
	v, err := s.volume(ctx, disk)
	if err != nil {
		return nil, err
	}
	if isTemplate(disk) {
		return nil, fmt.Errorf("disk %s belongs to a template, and cannot be renamed: clone it instead", disk)
	}
	if name, err = s.newName(ctx, guest, name); err != nil {
		return nil, err
	}
	if err := s.releaseWithReaders(ctx, v); err != nil {
		return nil, err
	}
	return s.rename(ctx, v, name)
}

func (s *Storage) rename(ctx context.Context, v *metav1.Volume, name string) (*Disk, error) {
	v, err := s.Admin.RenameVolume(ctx, &metav1.RenameVolumeRequest{Name: byNAA(v), NewName: s.volumeName(name)})
	return s.describe(v), err
}

// Template turns a disk into that of a template.
func (s *Storage) Template(ctx context.Context, disk string) (*Disk, error) {
	if isTemplate(disk) {
		return nil, fmt.Errorf("disk %s already belongs to a template", disk)
	}
	v, err := s.volume(ctx, disk)
	if is(err, codes.NotFound) { // an earlier attempt may have lost its response
		if done, _ := s.Show(ctx, templateName(disk)); done != nil {
			return done, nil
		}
	}
	if err != nil {
		return nil, err
	}
	if err := s.releaseWithReaders(ctx, v); err != nil {
		return nil, err
	}
	if err := s.dropSnapshot(ctx, v, templateSnapshot); err != nil { // the guest may have run since an interrupted attempt
		return nil, err
	}
	if err := s.takeSnapshot(ctx, v, templateSnapshot); err != nil {
		return nil, err
	}
	return s.rename(ctx, v, templateName(disk))
}

// Clone creates a linked clone for a guest, from a snapshot or, if that is empty, from a template's disk.
func (s *Storage) Clone(ctx context.Context, disk, snapshot, guest string) (*Disk, error) {
	v, err := s.volume(ctx, disk)
	if err != nil {
		return nil, err
	}
	from := templateSnapshot
	switch {
	case snapshot != "":
		from = snapshotPrefix + snapshot
		_, err = s.snapshot(ctx, v, snapshot)
	case !isTemplate(disk):
		err = fmt.Errorf("disk %s does not belong to a template: clone one of its snapshots, or make a full clone", disk)
	default: // a template that was restored from an ashlar backup has no snapshots
		if _, err = s.showSnapshot(ctx, v, from); is(err, codes.NotFound) {
			err = s.takeSnapshot(ctx, v, from)
		}
	}
	if err != nil {
		return nil, err
	}
	name, err := s.newName(ctx, guest, "")
	if err != nil {
		return nil, err
	}
	if v, err = s.Admin.CloneVolume(ctx, &metav1.CloneVolumeRequest{Volume: byNAA(v), Snapshot: from, Name: s.volumeName(name)}); err != nil {
		return nil, err
	}
	s.shortenChain(ctx, v)
	return s.describe(v), nil
}
