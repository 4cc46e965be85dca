package node

import (
	"cmp"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
	"github.com/ashlar-storage/ashlar/internal/hosts/host"
)

// usage is a volume capability that the node supports.
type usage struct {
	block  bool
	fsType string   // empty: whichever the volume has
	flags  []string // mount options, one in each element
	// readerOnly means that nothing may write to the volume through this node, not even a file system that recovers.
	readerOnly bool
	// shared means that other nodes may use the volume too.
	shared bool
	// manyTargets allows the volume to be published more than once on this node.
	manyTargets bool
}

func (u usage) readOnly() bool { return u.readerOnly || slices.Contains(u.flags, "ro") }

// placingFlags make mount(8) do something else than mount the volume's file system.
var placingFlags = []string{"bind", "rbind", "move", "remount", "loop"}

func parseUsage(c *csi.VolumeCapability) (usage, error) {
	invalid := func(format string, args ...any) (usage, error) {
		return usage{}, status.Errorf(codes.InvalidArgument, format, args...)
	}
	if c.GetBlock() == nil && c.GetMount() == nil {
		return invalid("volume_capability with an access type is required")
	}
	u := usage{block: c.GetBlock() != nil, fsType: c.GetMount().GetFsType()}
	switch c.GetAccessMode().GetMode() {
	case csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER, csi.VolumeCapability_AccessMode_SINGLE_NODE_SINGLE_WRITER:
	case csi.VolumeCapability_AccessMode_SINGLE_NODE_MULTI_WRITER:
		u.manyTargets = true
	case csi.VolumeCapability_AccessMode_SINGLE_NODE_READER_ONLY:
		u.readerOnly = true
	case csi.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY:
		u.readerOnly = true
		u.shared = true
		u.manyTargets = true
	case csi.VolumeCapability_AccessMode_MULTI_NODE_SINGLE_WRITER, csi.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER:
		u.shared, u.manyTargets = true, true
	default:
		return invalid("the access mode %v is not supported", c.GetAccessMode().GetMode())
	}
	if !u.block && u.shared && !u.readerOnly {
		return usage{}, status.Error(codes.FailedPrecondition,
			"a file system cannot be shared with a node that writes to it: use ReadWriteOnce, ReadOnlyMany, or volumeMode Block")
	}
	if u.fsType != "" && !slices.Contains(host.FileSystems, u.fsType) {
		return invalid("the file system %q is not supported: choose %s", u.fsType, strings.Join(host.FileSystems, " or "))
	}
	// mount(8) gets the options joined again, so a comma within quotes, as in an SELinux context, stays as it is.
	for _, flags := range c.GetMount().GetMountFlags() {
		for flag := range strings.SplitSeq(flags, ",") {
			if slices.Contains(placingFlags, flag) {
				return invalid("the mount option %q is not supported", flag)
			}
			if flag != "" {
				u.flags = append(u.flags, flag)
			}
		}
	}
	if u.readOnly() && slices.Contains(u.flags, "rw") {
		return invalid(`the mount option "rw" contradicts read-only access`)
	}
	return u, nil
}

func required(field, value string) error {
	if value == "" {
		return status.Errorf(codes.InvalidArgument, "%s is required", field)
	}
	return nil
}

func absolute(field, path string) error {
	if !filepath.IsAbs(path) || filepath.Clean(path) == "/" {
		return cmp.Or(required(field, path), status.Errorf(codes.InvalidArgument, "%s must be an absolute path other than /", field))
	}
	return nil
}

var idPattern = regexp.MustCompile(`^[0-9a-f]{32}$`)

// checkRequest returns the first fault of a request. A missing field comes before an ID that no volume can have.
func checkRequest(id string, faults ...error) error {
	if err := cmp.Or(required("volume_id", id), cmp.Or(faults...)); err != nil {
		return err
	}
	if !idPattern.MatchString(id) {
		return status.Errorf(codes.NotFound, "there is no volume %q: an ID is the volume's NAA, in 32 lower-case hexadecimal digits", id)
	}
	return nil
}

// resolve returns a path as the mount table has it. It does not look at the last element, which may be a failed mount.
func resolve(path string) string {
	path = filepath.Clean(path)
	return filepath.Join(blockdev.Resolve(filepath.Dir(path)), filepath.Base(path))
}
