// Package proxmox implements the operations of the Proxmox VE storage plugin. The Perl module in packaging/proxmox runs
// "ashlar proxmox OPERATION" for each of them. Arguments and output are in package cli.
//
// A storage keeps no state apart from names:
//
//	PREFIX.vm-100-disk-0            the volume of a disk; base-100-disk-0 in a template
//	…@pve.NAME                      a snapshot that Proxmox VE has taken
//	…@pve-template                  the snapshot from which a template's linked clones are made
//	…@pve-before-rollback           exists only during a rollback
//	PREFIX.snapshot-ID-CUT          a temporary clone, through which a node reads a snapshot of the volume ID
//	/dev/ashlar/STORAGE/DISK[@NAME] a link to the multipath device, while the disk or snapshot is active on this node
//
// Invariants:
//
//  1. A storage sees and changes only volumes with its prefix. The rest of a name has no dot, so prefixes cannot overlap.
//  2. No operation returns an existing volume or snapshot in place of a new one.
//  3. Activation never waits for another node and never fences one: all bindings are shared. Proxmox VE decides where a
//     guest runs, and a live migration looks the same here as the recovery of a failed node's guest.
//  4. A disk is rolled back, renamed, made a template or deleted only after all nodes are fenced. Proxmox VE often leaves
//     unused disks active, so the bindings of other nodes count as leftovers, except that of the node that has the guest.
//     That binding, a host from outside the storage, and an open device on this node prevent the operation.
//  5. A link is created before its device and removed after it, so a deactivation finds what an interrupted activation has
//     left, even without the cluster.
package proxmox

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/hosts/host"
)

// prefixMax leaves room in a volume's name for the longest name that Proxmox VE gives a disk.
const prefixMax = 64

var (
	diskPattern    = regexp.MustCompile(`^(vm|base)-([1-9][0-9]{0,8})-[A-Za-z0-9_-]+$`)
	prefixPattern  = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]*$`)
	storagePattern = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9._-]*$`)
	// snapshotPattern also accepts the names that Proxmox VE uses internally, such as __migration__.
	snapshotPattern = regexp.MustCompile(`^[A-Za-z0-9_-]+$`)
)

// Storage is one entry of Proxmox VE's storage.cfg, as seen from one node.
type Storage struct {
	// ID is the storage's name in Proxmox VE.
	ID string
	// Prefix, followed by a dot, begins the names of its volumes.
	Prefix string
	// Pool is the pool of new disks.
	Pool string
	// Node is this node. GuestNode is the node that has the guest of the operation's disk, or empty if there is no such guest.
	Node, GuestNode string
	// Root is the directory that has /dev and /run. Only tests set it.
	Root string

	Admin   metav1.AdminClient
	Users   metav1.TrustClient
	Manager *host.Manager
	// Warn reports a problem that does not fail the operation.
	Warn func(format string, args ...any)
}

// Validate checks the fields that become parts of names and paths.
func (s *Storage) Validate() error {
	if !storagePattern.MatchString(s.ID) {
		return fmt.Errorf("%q is not a storage ID", s.ID)
	}
	if !prefixPattern.MatchString(s.Prefix) || len(s.Prefix) > prefixMax {
		return fmt.Errorf("%q is not a valid ashlar-prefix: use up to %d letters, digits, dots, underscores and hyphens", s.Prefix, prefixMax)
	}
	return nil
}

// Check verifies that the token can manage the storage. If Prefix is empty, it chooses one that no other storage has, even
// one with the same ID and token in another Proxmox VE cluster.
func (s *Storage) Check(ctx context.Context) error {
	user, err := s.Users.ShowCaller(ctx, &metav1.ShowCallerRequest{})
	if err != nil {
		return err
	}
	if user.GetRole() == "viewer" {
		return fmt.Errorf("user %s is a viewer: create a token with --role operator", user.GetName())
	}
	if s.Prefix == "" {
		var random [4]byte
		_, _ = rand.Read(random[:]) // crypto/rand.Read never fails: it crashes the process instead
		room := max(0, prefixMax-len(user.GetPrefix())-len("-")-hex.EncodedLen(len(random)))
		s.Prefix = fmt.Sprintf("%s%.*s-%x", user.GetPrefix(), room, s.ID, random)
	}
	if !strings.HasPrefix(s.Prefix, user.GetPrefix()) {
		return fmt.Errorf("user %s is limited to the prefix %q, but the storage has the ashlar-prefix %q: use a token that covers it",
			user.GetName(), user.GetPrefix(), s.Prefix)
	}
	if err := s.Validate(); err != nil {
		return err
	}
	_, err = s.Admin.ShowPool(ctx, &metav1.ShowPoolRequest{Name: s.Pool})
	return err
}

// Space is the capacity of a storage.
type Space struct {
	Total     uint64 `json:"total_bytes"`
	Used      uint64 `json:"used_bytes"`
	Available uint64 `json:"available_bytes"`
}

// Status returns the usable space of the pool or, if the token has a quota, how much of that is provisioned.
func (s *Storage) Status(ctx context.Context) (*Space, error) {
	pool, err := s.Admin.ShowPool(ctx, &metav1.ShowPoolRequest{Name: s.Pool})
	if err != nil {
		return nil, err
	}
	user, err := s.Users.ShowCaller(ctx, &metav1.ShowCallerRequest{})
	if err != nil {
		return nil, err
	}
	free := pool.GetUsableFree()
	if quota := user.GetQuota(); quota != 0 {
		used := min(user.GetProvisioned(), quota)
		return &Space{quota, used, min(quota-used, free)}, nil
	}
	total := max(pool.GetUsableCapacity(), free)
	return &Space{total, total - free, free}, nil
}

// Disk describes a disk, under its name in Proxmox VE.
type Disk struct {
	Name          string `json:"name"`
	Size          uint64 `json:"size_bytes"`
	Used          uint64 `json:"used_bytes"`
	CreatedUnixMs int64  `json:"created_unix_ms"`
}

// describe returns nil unless v is a disk of the storage.
func (s *Storage) describe(v *metav1.Volume) *Disk {
	name, ours := strings.CutPrefix(v.GetName(), s.volumeName(""))
	if !ours || !diskPattern.MatchString(name) || v.GetState() == metav1.VolumeState_VOLUME_STATE_DELETING {
		return nil
	}
	return &Disk{name, v.GetSize(), v.GetAllocated(), v.GetCreatedUnixMs()}
}

// List returns the storage's disks.
func (s *Storage) List(ctx context.Context) ([]*Disk, error) {
	r, err := s.Admin.ListVolumes(ctx, &metav1.ListVolumesRequest{})
	disks := []*Disk{}
	for _, v := range r.GetVolumes() {
		if d := s.describe(v); d != nil {
			disks = append(disks, d)
		}
	}
	return disks, err
}

// Show returns a disk.
func (s *Storage) Show(ctx context.Context, disk string) (*Disk, error) {
	v, err := s.volume(ctx, disk)
	return s.describe(v), err
}

func (s *Storage) volumeName(disk string) string { return s.Prefix + "." + disk }

// volume returns the volume of a disk, or an error with the code NotFound.
func (s *Storage) volume(ctx context.Context, disk string) (*metav1.Volume, error) {
	if err := checkNames(disk, ""); err != nil {
		return nil, err
	}
	v, err := s.Admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: s.volumeName(disk)})
	if is(err, codes.NotFound) || err == nil && s.describe(v) == nil {
		return nil, status.Errorf(codes.NotFound, "disk %s does not exist: the ashlar cluster has no volume %s", disk, s.volumeName(disk))
	}
	return v, err
}

// checkNames validates the names of a disk and of its snapshot, which may be empty.
func checkNames(disk, snapshot string) error {
	if !diskPattern.MatchString(disk) {
		return fmt.Errorf("%q is not the name of a disk, such as vm-100-disk-0", disk)
	}
	if snapshot != "" && !snapshotPattern.MatchString(snapshot) {
		return fmt.Errorf("%q is not the name of a snapshot: use letters, digits, underscores and hyphens", snapshot)
	}
	return nil
}

// newName returns the name for a new disk of a guest: wanted if it is not empty, or else the first free one.
func (s *Storage) newName(ctx context.Context, guest, wanted string) (string, error) {
	name := cmp.Or(wanted, "vm-"+guest+"-disk-0")
	if m := diskPattern.FindStringSubmatch(name); m == nil || m[1] != "vm" || m[2] != guest {
		return "", fmt.Errorf("%q is not a name for a disk of guest %s: use vm-%[2]s- followed by letters, digits, underscores and hyphens",
			name, guest)
	}
	disks, err := s.List(ctx)
	if err != nil {
		return "", err
	}
	for n := 1; ; n++ { // a template's disk keeps its number
		i := slices.IndexFunc(disks, func(d *Disk) bool { return d.Name == name || d.Name == templateName(name) })
		if i < 0 {
			return name, nil
		}
		if wanted != "" {
			return "", status.Errorf(codes.AlreadyExists, "disk %s already exists: choose another name", disks[i].Name)
		}
		name = "vm-" + guest + "-disk-" + strconv.Itoa(n)
	}
}

func isTemplate(disk string) bool     { return strings.HasPrefix(disk, "base-") }
func templateName(disk string) string { return "base-" + strings.TrimPrefix(disk, "vm-") }

func naaOf(v *metav1.Volume) string { return hex.EncodeToString(v.GetNaa()) }

// byNAA names v in a request, which then cannot reach another volume that has got its name since.
func byNAA(v *metav1.Volume) string { return "naa:" + naaOf(v) }

func is(err error, code codes.Code) bool { return status.Code(err) == code }

// except returns nil instead of an error with the given code.
func except(code codes.Code, err error) error {
	if is(err, code) {
		return nil
	}
	return err
}
