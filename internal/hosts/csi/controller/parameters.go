package controller

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// sidecarPrefix starts the parameters that sidecars add or interpret.
const sidecarPrefix = "csi.storage.k8s.io/"

const defaultPool = "default"

// Sizes of volumes, in bytes.
const (
	sizeDefault = 1 << 30
	sizeMax     = 1 << 50
	sizeUnit    = 4096
	// xfsMin is the smallest device that mkfs.xfs accepts.
	xfsMin = 300 << 20
)

var (
	limitKeys = []string{"iops", "bandwidth", "burst", "weight"}
	classKeys = slices.Concat([]string{"pool", "blockSize", "trash", "reserve"}, limitKeys)
)

// class has the parsed parameters of a new volume.
type class struct {
	pool string
	// blockSize is 0 if the parameter is absent.
	blockSize uint32
	noTrash   bool
	// reserve is nil if the pool decides.
	reserve *bool
	// limit is nil if no parameter sets one.
	limit            *metav1.LimitVolumeRequest
	namespace, claim string
}

// checkKeys rejects unknown parameters, so that a misspelled one does not go unnoticed.
func checkKeys(parameters map[string]string, known []string) error {
	for _, key := range slices.Sorted(maps.Keys(parameters)) {
		switch {
		case strings.HasPrefix(key, sidecarPrefix), slices.Contains(known, key):
		case len(known) == 0:
			return invalid("unknown parameter %q: snapshot classes have no parameters", key)
		case strings.EqualFold(key, "fsType"):
			return invalid("unknown parameter %q: use %sfstype in the StorageClass", key, sidecarPrefix)
		default:
			return invalid("unknown parameter %q: use %s", key, strings.Join(known, ", "))
		}
	}
	return nil
}

// parseClass parses the parameters of a StorageClass and of a VolumeAttributesClass.
func (s *Server) parseClass(parameters, mutable map[string]string) (c class, err error) {
	if err := cmp.Or(checkKeys(parameters, classKeys), checkKeys(mutable, limitKeys)); err != nil {
		return c, err
	}
	c.pool = cmp.Or(parameters["pool"], defaultPool)
	c.namespace = parameters[sidecarPrefix+"pvc/namespace"]
	c.claim = parameters[sidecarPrefix+"pvc/name"]
	switch text := parameters["blockSize"]; text {
	case "":
	case "512":
		c.blockSize = 512
	case "4096":
		c.blockSize = 4096
	default:
		return c, invalid("the parameter blockSize is %q: use 512 or 4096", text)
	}
	switch text := parameters["trash"]; text {
	case "", "true":
	case "false":
		c.noTrash = true
	default:
		return c, invalid("the parameter trash is %q: use true or false", text)
	}
	switch text := parameters["reserve"]; text {
	case "":
	case "true", "false":
		c.reserve = new(text == "true")
	default:
		return c, invalid("the parameter reserve is %q: use true or false", text)
	}
	value := func(key string) string { return cmp.Or(mutable[key], parameters[key]) }
	if slices.ContainsFunc(limitKeys, func(key string) bool { return value(key) != "" }) {
		if c.limit, err = s.o.ParseLimit(value("iops"), value("bandwidth"), value("burst"), value("weight")); err != nil {
			return c, withCode(codes.InvalidArgument, err)
		}
	}
	return c, nil
}

// multiNode reports whether an access mode allows several nodes at a time.
func multiNode(c *csi.VolumeCapability) bool {
	mode := c.GetAccessMode().GetMode()
	return mode == csi.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY || multiNodeWriter(mode)
}

func multiNodeWriter(mode csi.VolumeCapability_AccessMode_Mode) bool {
	return mode == csi.VolumeCapability_AccessMode_MULTI_NODE_SINGLE_WRITER || mode == csi.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER
}

// checkComplete returns an error if a list of capabilities is empty, or one lacks a required field.
func checkComplete(all ...*csi.VolumeCapability) error {
	if len(all) == 0 {
		return missing("the volume capability")
	}
	for _, c := range all {
		mode := c.GetAccessMode().GetMode()
		switch _, known := csi.VolumeCapability_AccessMode_Mode_name[int32(mode)]; {
		case c.GetAccessType() == nil:
			return missing("the access type (block or mount) of the volume capability")
		case !known || mode == csi.VolumeCapability_AccessMode_UNKNOWN:
			return missing("the access mode of the volume capability")
		}
	}
	return nil
}

// checkSupported returns an error if volumes cannot have all capabilities.
func checkSupported(all ...*csi.VolumeCapability) error {
	for _, c := range all {
		switch fs := c.GetMount().GetFsType(); {
		case c.GetMount() == nil:
		case fs != "" && fs != "ext4" && fs != "xfs":
			return invalid("the file system %q is not supported: use ext4 or xfs", fs)
		case multiNodeWriter(c.GetAccessMode().GetMode()):
			return invalid("a file system would be damaged if several nodes mounted it: use ReadWriteOnce, or ReadWriteMany with volumeMode: Block")
		}
	}
	return nil
}

func checkRange(r *csi.CapacityRange) error {
	switch required, limit := r.GetRequiredBytes(), r.GetLimitBytes(); {
	case required < 0 || limit < 0:
		return invalid("the capacity must not be negative")
	case limit != 0 && limit < required:
		return invalid("the required capacity of %d bytes is above its limit of %d", required, limit)
	case required > sizeMax:
		return status.Errorf(codes.OutOfRange, "%d bytes are more than a volume can have: request at most 1Pi", required)
	}
	return nil
}

// chooseSize returns the smallest size in a checked range that is no less than least. It is a multiple of sizeUnit if the
// range allows that, and of blockSize otherwise.
func chooseSize(r *csi.CapacityRange, least uint64, blockSize uint32) (uint64, error) {
	want, limit := uint64(r.GetRequiredBytes()), uint64(cmp.Or(r.GetLimitBytes(), sizeMax))
	switch {
	case least > limit:
		return 0, status.Errorf(codes.OutOfRange, "the volume needs %d bytes, but its limit is %d: raise the limit", least, limit)
	case least != 0 && want <= least:
		return least, nil
	case want == 0:
		want = max(min(sizeDefault, limit/sizeUnit*sizeUnit), 1)
	}
	for _, unit := range []uint64{sizeUnit, uint64(cmp.Or(blockSize, 512))} {
		if size := (want + unit - 1) / unit * unit; size <= limit {
			return size, nil
		}
	}
	return 0, status.Errorf(codes.OutOfRange, "no whole number of blocks is between %d and %d bytes: raise the limit", want, limit)
}
