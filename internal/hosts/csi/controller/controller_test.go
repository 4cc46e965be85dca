package controller

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// The tests in internal/admin/csicmd run the calls against a real cluster. These cover what is hard to arrange there.

func TestFit(t *testing.T) {
	if got := fit("k8s-", "pvc-1", volumeNameMax); got != "k8s-pvc-1" {
		t.Error(got)
	}
	long := strings.Repeat("x", 127)
	for _, prefix := range []string{"", groupPrefix, strings.Repeat("p", prefixMax)} {
		seen := map[string]bool{}
		for _, name := range []string{"a b", "a/b", "ab", "-a", "_a", "ü", "ö", " .a", "naa:1", long + "1", long + "2"} {
			got := fit(prefix, name, volumeNameMax)
			if seen[got] || len(got) > volumeNameMax || !nameForm.MatchString(got) || !strings.HasPrefix(got, prefix) {
				t.Errorf("%q, %q: %q", prefix, name, got)
			}
			seen[got] = true
		}
	}
	if id := snapshotID(strings.Repeat("6", 32), fit(singlePrefix, long, snapshotNameMax)); len(id) != 128 {
		t.Error(id)
	}
}

func TestChooseSize(t *testing.T) {
	for _, c := range []struct {
		required, limit int64
		least           uint64
		block           uint32
		want            uint64 // 0 for OUT_OF_RANGE
	}{
		{0, 0, 0, 0, sizeDefault},
		{0, 10_000, 0, 0, 8192},
		{0, 1000, 0, 0, 512},
		{0, 100, 0, 0, 0},
		{1, 0, 0, 0, 4096},
		{1e9, 0, 0, 0, 1_000_001_536},
		{1e9, 1e9, 0, 0, 1e9},
		{1e9, 1e9, 0, 4096, 0},
		{sizeMax, 0, 0, 0, sizeMax},
		{0, 0, 512, 512, 512},
		{4096, 0, 8192, 512, 8192},
		{4096, 4096, 8192, 512, 0},
		{8193, 0, 8192, 512, 12288},
	} {
		got, err := chooseSize(&csi.CapacityRange{RequiredBytes: c.required, LimitBytes: c.limit}, c.least, c.block)
		if got != c.want || is(err, codes.OutOfRange) != (c.want == 0) {
			t.Errorf("%+v: %d, %v", c, got, err)
		}
	}
}

func TestPage(t *testing.T) {
	id := func(s string) string { return s }
	got, next, err := page([]string{"c", "a", "b"}, id, &csi.ListVolumesRequest{MaxEntries: 2})
	if err != nil || !slices.Equal(got, []string{"a", "b"}) {
		t.Fatal(got, err)
	}
	got, next, err = page([]string{"d", "c"}, id, &csi.ListVolumesRequest{MaxEntries: 2, StartingToken: next}) // a and b are gone
	if err != nil || next != "" || !slices.Equal(got, []string{"c", "d"}) {
		t.Error(got, next, err)
	}
	if _, _, err := page(got, id, &csi.ListVolumesRequest{StartingToken: "c"}); !is(err, codes.Aborted) {
		t.Error(err)
	}
}

// cluster is a fake with fixed volumes and snapshots. It records deletions.
type cluster struct {
	metav1.AdminClient
	volumes   []*metav1.Volume
	snapshots []*metav1.Snapshot
	deleted   []string
	// deleteError fails DeleteVolume, and renamed is called by RenameVolume.
	deleteError error
	renamed     func()
}

func (c *cluster) server() *Server {
	return New(Options{Admin: c, Users: c, Log: zap.NewNop(), ParseLimit: func(_, _, _, _ string) (*metav1.LimitVolumeRequest, error) {
		return &metav1.LimitVolumeRequest{}, nil
	}})
}

// add adds a volume. An empty name hides it.
func (c *cluster) add(name string, of owner, snapshots ...*metav1.Snapshot) *metav1.Volume {
	n := len(c.volumes) + 1
	v := &metav1.Volume{
		Id: uint64(n), Name: name, Naa: bytes.Repeat([]byte{byte(n)}, 16), Size: sizeDefault, Snapshots: uint32(len(snapshots)),
		Labels: map[string]string{labelOwner: of.label(), labelPool: defaultPool},
	}
	if name == "" {
		v.Name = of.hiddenName(v)
	}
	for _, s := range snapshots {
		s.VolumeId = v.GetId()
		s.State = metav1.SnapshotState_SNAPSHOT_STATE_READY
	}
	c.volumes, c.snapshots = append(c.volumes, v), append(c.snapshots, snapshots...)
	return v
}

func (c *cluster) find(name string) (*metav1.Volume, error) {
	for _, v := range c.volumes {
		if v.GetName() == name || byNAA(volumeID(v)) == name {
			return v, nil
		}
	}
	return nil, status.Error(codes.NotFound, name)
}

func (*cluster) ShowCaller(context.Context, *metav1.ShowCallerRequest, ...grpc.CallOption) (*metav1.User, error) {
	return &metav1.User{Prefix: "a-"}, nil
}

func (c *cluster) ShowVolume(_ context.Context, r *metav1.ShowVolumeRequest, _ ...grpc.CallOption) (*metav1.Volume, error) {
	return c.find(r.GetName())
}

func (c *cluster) ListVolumes(context.Context, *metav1.ListVolumesRequest, ...grpc.CallOption) (*metav1.ListVolumesReply, error) {
	return &metav1.ListVolumesReply{Volumes: slices.Clone(c.volumes)}, nil
}

func (c *cluster) ListSnapshots(context.Context, *metav1.ListSnapshotsRequest, ...grpc.CallOption) (*metav1.ListSnapshotsReply, error) {
	return &metav1.ListSnapshotsReply{Snapshots: slices.Clone(c.snapshots)}, nil
}

func (c *cluster) RenameVolume(_ context.Context, r *metav1.RenameVolumeRequest, _ ...grpc.CallOption) (*metav1.Volume, error) {
	c.renamed()
	return c.find(r.GetName())
}

func (*cluster) LimitVolume(context.Context, *metav1.LimitVolumeRequest, ...grpc.CallOption) (*metav1.Volume, error) {
	return nil, status.Error(codes.InvalidArgument, "out of range")
}

func (c *cluster) DeleteVolume(_ context.Context, r *metav1.DeleteVolumeRequest, _ ...grpc.CallOption) (*metav1.DeleteVolumeReply, error) {
	c.deleted = append(c.deleted, r.GetName())
	return &metav1.DeleteVolumeReply{}, c.deleteError
}

func (c *cluster) DeleteSnapshot(_ context.Context, r *metav1.DeleteSnapshotRequest, _ ...grpc.CallOption) (*metav1.DeleteSnapshotReply, error) {
	c.deleted = append(c.deleted, r.GetName())
	return &metav1.DeleteSnapshotReply{}, nil
}

func TestSweep(t *testing.T) {
	now := time.Now()
	c := &cluster{}
	old := now.Add(-2 * temporaryLife).UnixMilli()
	c.add("a-source", "a-", &metav1.Snapshot{Name: "csi-clone.abandoned", CreatedUnixMs: old},
		&metav1.Snapshot{Name: "csi-clone.new", CreatedUnixMs: now.UnixMilli()}, &metav1.Snapshot{Name: "csi.old", CreatedUnixMs: old})
	c.add("a-b-source", "a-b-", &metav1.Snapshot{Name: "csi-clone.foreign", CreatedUnixMs: old})
	c.add("", "a-b-")
	c.add("", "a-", &metav1.Snapshot{Name: "monday"})
	c.add("a-unfinished", "a-").Labels[labelCreating] = "true"
	unkept := c.add("", "a-", &metav1.Snapshot{Name: "auto-1", Scheduled: true}, &metav1.Snapshot{Name: "backup-1", ForBackup: true})
	if err := c.server().sweep(t.Context(), now); err != nil || !slices.Equal(c.deleted, []string{"csi-clone.abandoned", byNAA(volumeID(unkept))}) {
		t.Error(c.deleted, err)
	}
}

// Another process deletes the last snapshot just before the volume is hidden, and so leaves the volume alone.
func TestDeleteVolumeMeetsDeleteSnapshot(t *testing.T) {
	c := &cluster{}
	c.renamed = func() { c.snapshots = nil }
	id := volumeID(c.add("a-pvc", "a-", &metav1.Snapshot{Name: "csi.last"}))
	if _, err := c.server().DeleteVolume(t.Context(), &csi.DeleteVolumeRequest{VolumeId: id}); err != nil || len(c.deleted) != 1 {
		t.Error(c.deleted, err)
	}
}

func request(fsType string, parameters ...string) *csi.CreateVolumeRequest {
	r := &csi.CreateVolumeRequest{Name: "pvc", Parameters: map[string]string{}, VolumeCapabilities: []*csi.VolumeCapability{{
		AccessType: &csi.VolumeCapability_Mount{Mount: &csi.VolumeCapability_MountVolume{FsType: fsType}},
		AccessMode: &csi.VolumeCapability_AccessMode{Mode: csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER},
	}}}
	for pair := range slices.Chunk(parameters, 2) {
		r.Parameters[pair[0]] = pair[1]
	}
	return r
}

func TestRefusedCreation(t *testing.T) {
	for _, want := range []struct {
		creating    string
		deleteError error
		code        codes.Code
		deletions   int
	}{
		{"true", nil, codes.InvalidArgument, 1},
		{"true", status.Error(codes.DeadlineExceeded, ""), codes.Unavailable, 1},
		{"", nil, codes.InvalidArgument, 0}, // it may have data
	} {
		c := &cluster{deleteError: want.deleteError}
		c.add("a-pvc", "a-").Labels[labelCreating] = want.creating
		if _, err := c.server().CreateVolume(t.Context(), request("", "iops", "1")); !is(err, want.code) || len(c.deleted) != want.deletions {
			t.Errorf("%+v: %v, deleted %v", want, err, c.deleted)
		}
	}
}

func TestInvalidParameters(t *testing.T) {
	for text, r := range map[string]*csi.CreateVolumeRequest{
		"use ext4 or xfs":           request("btrfs"),
		"use pool, blockSize":       request("", "replicas", "3"),
		"csi.storage.k8s.io/fstype": request("", "fsType", "xfs"),
		"use 512 or 4096":           request("", "blockSize", "4k"),
		`reserve is "thick"`:        request("", "reserve", "thick"),
		"use true or false":         request("", "trash", "no"),
	} {
		if _, err := new(cluster).server().CreateVolume(t.Context(), r); !is(err, codes.InvalidArgument) || !strings.Contains(message(err), text) {
			t.Errorf("%v, want %q", err, text)
		}
	}
}

// TestCloneOfMovedSource: the class of a clone may name the pool of its source's class, or the one to which that has moved.
func TestCloneOfMovedSource(t *testing.T) {
	source := &metav1.Volume{Pool: "ssd", LogicalBlock: 512, Labels: map[string]string{labelPool: "hdd"}}
	for pool, accepted := range map[string]bool{"hdd": true, "ssd": true, "other": false} {
		c := &creation{class: class{pool: pool}}
		err := c.checkSource(source, 1<<20)
		if (err == nil) != accepted || err != nil && !strings.Contains(err.Error(), `is in pool "ssd"`) {
			t.Errorf("a class with pool %s: %v", pool, err)
		}
	}
}
