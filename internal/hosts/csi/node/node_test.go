package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"k8s.io/mount-utils"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/hosts/csi/publish"
	"github.com/ashlar-storage/ashlar/internal/hosts/host"
)

const (
	testID     = "66666666666666666666666666666666"
	testSecret = "a-chap-secret"

	once    = csi.VolumeCapability_AccessMode_SINGLE_NODE_SINGLE_WRITER
	writers = csi.VolumeCapability_AccessMode_SINGLE_NODE_MULTI_WRITER
	readers = csi.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY
	many    = csi.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER
)

func capability(kind string, mode csi.VolumeCapability_AccessMode_Mode, flags ...string) *csi.VolumeCapability {
	c := &csi.VolumeCapability{AccessMode: &csi.VolumeCapability_AccessMode{Mode: mode}}
	c.AccessType = &csi.VolumeCapability_Mount{Mount: &csi.VolumeCapability_MountVolume{FsType: kind, MountFlags: flags}}
	if kind == "block" {
		c.AccessType = &csi.VolumeCapability_Block{Block: &csi.VolumeCapability_BlockVolume{}}
	}
	return c
}

// kubelet calls a Server on a machine.
type kubelet struct {
	*machine
	s       *Server
	dir     string
	use     *csi.VolumeCapability
	context map[string]string
}

func newKubelet(t *testing.T, use *csi.VolumeCapability) *kubelet {
	k := &kubelet{machine: &machine{t: t}, dir: resolve(t.TempDir()), use: use}
	k.newKey()
	k.rebind(5)
	return k
}

func (k *kubelet) newKey() {
	var err error
	k.s, err = newServer(Options{Name: "n", StateDir: k.t.TempDir(), Log: zap.NewNop()}, k.machine, k.machine)
	k.ok(err)
}

func (k *kubelet) rebind(number uint64) {
	var err error
	k.context, err = publish.Encode(k.s.id, testID, &metav1.BindVolumeReply{
		Binding: &metav1.Binding{Number: number, Target: "iqn.t", Initiator: "iqn.i"}, Naa: bytes.Repeat([]byte{0x66}, 16),
		Credentials: &metav1.BindingCredentials{ChapUser: "u", ChapSecret: testSecret}, Portals: []*metav1.BindingPortal{{Address: "g:1"}},
	})
	k.ok(err)
}

func (k *kubelet) ok(err error) {
	k.t.Helper()
	k.want(err, codes.OK)
}

func (k *kubelet) want(err error, code codes.Code) {
	k.t.Helper()
	if status.Code(err) != code {
		k.t.Fatalf("got %v, want %v; after %v", err, code, k.changes)
	}
}

func (k *kubelet) path(name string) string { return filepath.Join(k.dir, name) }

func (k *kubelet) stageUntil(ctx context.Context) error {
	_, err := k.s.NodeStageVolume(ctx,
		&csi.NodeStageVolumeRequest{VolumeId: testID, PublishContext: k.context, StagingTargetPath: k.path("staging"), VolumeCapability: k.use})
	return err
}

func (k *kubelet) stage() error { return k.stageUntil(k.t.Context()) }

func (k *kubelet) publish(pod string, readOnly bool) error {
	_, err := k.s.NodePublishVolume(k.t.Context(), &csi.NodePublishVolumeRequest{
		VolumeId: testID, PublishContext: k.context, StagingTargetPath: k.path("staging"), TargetPath: k.path(pod),
		VolumeCapability: k.use, Readonly: readOnly,
	})
	return err
}

func (k *kubelet) unpublish(pod string) error {
	_, err := k.s.NodeUnpublishVolume(k.t.Context(), &csi.NodeUnpublishVolumeRequest{VolumeId: testID, TargetPath: k.path(pod)})
	return err
}

func (k *kubelet) unstageAt(name string) error {
	_, err := k.s.NodeUnstageVolume(k.t.Context(), &csi.NodeUnstageVolumeRequest{VolumeId: testID, StagingTargetPath: k.path(name)})
	return err
}

func (k *kubelet) unstage() error { return k.unstageAt("staging") }

func (k *kubelet) health() (reasons string) {
	reply, err := k.s.NodeGetVolumeHealth(k.t.Context(), &csi.NodeGetVolumeHealthRequest{VolumeId: testID})
	for _, s := range reply.GetVolumeHealth().GetHealthStatuses() {
		reasons += s.GetReason()
	}
	if err != nil {
		return status.Code(err).String()
	}
	return reasons
}

func (k *kubelet) checkClean() {
	k.t.Helper()
	os.Remove(k.path("staging"))
	if files, _ := os.ReadDir(k.dir); len(files) > 0 || len(k.table) > 0 || k.attachment != nil || k.hasDisk || k.hasLoop {
		k.t.Fatalf("left: files %v, %+v", files, *k.machine)
	}
}

// TestRetry interrupts the life of a volume before each change, with an error and with a crash. The retry must succeed.
func TestRetry(t *testing.T) {
	for _, use := range []*csi.VolumeCapability{
		capability("ext4", writers), capability("block", many), capability("xfs", readers), capability("block", readers),
	} {
		k := newKubelet(t, use)
		life := []func() error{
			k.stage, func() error { return k.publish("a", false) }, func() error { return k.publish("b", true) },
			func() error { return k.unpublish("a") },
			func() error { k.rebind(k.number() + 1); return nil }, func() error { return k.publish("a", false) },
			func() error { return k.unpublish("a") }, func() error { return k.unpublish("b") }, k.unstage,
		}
		for fault, left := 0, -1; left < 0; fault++ {
			left = fault / 2
			k.before = func(string) error {
				left--
				if left != -1 {
					return nil
				}
				if fault%2 == 0 {
					panic(errCrash)
				}
				return errors.New("failed")
			}
			for _, call := range life {
				if survive(call) != nil {
					k.ok(call())
				}
			}
			k.checkClean()
		}
	}
}

func (k *kubelet) number() uint64 {
	b, err := publish.Decode(k.s.key, testID, k.context)
	k.ok(err)
	return b.Number
}

func survive(call func() error) (err error) {
	defer func() {
		if r := recover(); r == errCrash {
			err = errCrash
		} else if r != nil {
			panic(r)
		}
	}()
	return call()
}

func TestRepeatChangesNothing(t *testing.T) {
	k := newKubelet(t, capability("block", writers))
	for _, call := range []func() error{k.stage, func() error { return k.publish("a", true) }, func() error { return k.unpublish("a") }, k.unstage} {
		k.ok(call())
		k.changes = nil
		k.ok(call())
		if k.changes != nil {
			t.Errorf("the repeat did %v", k.changes)
		}
	}
}

// TestWhatTheNodeSees: a raw block volume is hidden from udev, and a pod's mount has a mark for as long as it exists.
func TestWhatTheNodeSees(t *testing.T) {
	for kind, marks := range map[string]int{"block": 0, "ext4": 1} {
		k := newKubelet(t, capability(kind, writers))
		k.ok(k.publish("a", false))
		if k.attachment.Guest != (kind == "block") || len(k.marked) != marks {
			t.Errorf("%s: guest %t, marks %v", kind, k.attachment.Guest, k.marked)
		}
		k.ok(k.unpublish("a"))
		if len(k.marked) > 0 {
			t.Errorf("%s: marks are left: %v", kind, k.marked)
		}
	}
}

func TestSecondUse(t *testing.T) {
	k := newKubelet(t, capability("ext4", once))
	k.ok(k.publish("a", false))
	k.want(k.publish("a", true), codes.AlreadyExists)
	k.want(k.publish("b", false), codes.FailedPrecondition)
	k.want(k.unstage(), codes.FailedPrecondition)
	k.ok(k.unstageAt("elsewhere"))
	for _, k.use = range []*csi.VolumeCapability{capability("xfs", writers), capability("block", writers), capability("ext4", readers)} {
		k.want(k.stage(), codes.AlreadyExists)
	}
	k.use = capability("block", writers)
	k.want(k.publish("b", false), codes.FailedPrecondition)
	if len(k.table) != 2 {
		t.Errorf("mounts: %+v", k.table)
	}
}

func TestFailedStage(t *testing.T) {
	k := newKubelet(t, capability("block", writers))
	failing := []string{"bind"}
	k.before = func(change string) error {
		if slices.Contains(failing, change) {
			return host.ErrMissing
		}
		return nil
	}
	k.want(k.stage(), codes.FailedPrecondition)
	k.checkClean()
	if got := k.health(); got != "StageFailed" {
		t.Errorf("health %q", got)
	}
	failing = append(failing, "detach false")
	k.want(k.stage(), codes.Unavailable)
	failing = nil
	k.s.sweep(t.Context())
	k.checkClean()

	k.use = capability("ext4", writers)
	failing = []string{"resize"}
	k.ok(k.stage())
	if k.health() != "FileSystemNotGrown" {
		t.Errorf("health %q", k.health())
	}
}

func TestSweepKeepsStagedVolumes(t *testing.T) {
	for _, use := range []*csi.VolumeCapability{capability("ext4", writers), capability("block", writers), capability("ext4", readers)} {
		k := newKubelet(t, use)
		k.ok(k.stage())
		k.changes = nil
		k.s.sweep(t.Context())
		if k.changes != nil {
			t.Errorf("%v: the sweep did %v", use, k.changes)
		}
	}
}

func TestOtherContentOfPaths(t *testing.T) {
	k := newKubelet(t, capability("ext4", writers))
	k.ok(os.MkdirAll(k.path("data/file"), 0o700))
	k.want(k.unpublish("data"), codes.FailedPrecondition)
	k.ok(os.Remove(k.path("data/file")))

	k.add(device{"sda", 1}, k.path("data"), "ext4", false)
	k.want(k.publish("data", false), codes.FailedPrecondition)
	k.ok(k.unpublish("data"))
	if _, ok := k.table.at(k.path("data")); !ok {
		t.Fatal("another mount was removed")
	}
	k.table[0].FsType, k.table[0].Root = "devtmpfs", "/dm-3//deleted"
	k.ok(k.unpublish("data"))
	k.ok(k.unstage())
	k.checkClean()
}

// TestWrongKubeletDir: the kubelet's paths do not exist in the driver's container. A mount there would succeed, and the pod would
// write to the node's own disk.
func TestWrongKubeletDir(t *testing.T) {
	for _, use := range []*csi.VolumeCapability{capability("ext4", writers), capability("block", writers), capability("ext4", readers)} {
		k := newKubelet(t, use)
		refused := func(err error) {
			t.Helper()
			k.want(err, codes.FailedPrecondition)
			if !strings.Contains(err.Error(), "kubeletDir") {
				t.Errorf("no remedy: %v", err)
			}
		}
		visible := k.dir
		k.dir = k.path("snap/kubelet")
		refused(k.stage())
		refused(k.publish("a", false))
		k.ok(errors.Join(k.unpublish("a"), k.unstage()))
		k.dir = visible
		k.checkClean()

		k.ok(k.stage())
		refused(k.publish("pods/a", false))
		k.ok(k.unstage())
		k.checkClean()
	}
}

func TestNewBinding(t *testing.T) {
	k := newKubelet(t, capability("ext4", writers))
	k.ok(k.publish("old", false))
	k.rebind(4)
	k.want(k.stage(), codes.FailedPrecondition)
	k.rebind(6)
	k.open = true
	for range 2 {
		k.want(k.publish("new", false), codes.Unavailable)
	}
	if stat, err := os.Stat(k.path("old")); err != nil || stat.IsDir() {
		t.Errorf("the old target is a directory, or: %v", err)
	}
	k.open = false
	k.ok(k.publish("new", false))
	k.ok(k.unpublish("old"))
	if k.attachment.Binding != 6 {
		t.Errorf("attached with binding %d", k.attachment.Binding)
	}
}

func TestLostKey(t *testing.T) {
	k := newKubelet(t, capability("ext4", writers))
	k.ok(k.publish("a", false))
	k.newKey()
	k.ok(k.stage())
	k.attachment = nil
	k.ok(k.publish("b", false))
	if got := k.health(); got != "RecordLost" {
		t.Errorf("health %q", got)
	}
	k.ok(errors.Join(k.unpublish("a"), k.unpublish("b"), k.unstage()))
	k.want(k.stage(), codes.FailedPrecondition)
	k.checkClean()
}

// TestLostRecordAndNewBinding cannot know whether the device is of the present binding, so it must not use it.
func TestLostRecordAndNewBinding(t *testing.T) {
	k := newKubelet(t, capability("ext4", writers))
	k.ok(k.publish("a", false))
	k.newKey()
	k.attachment = nil
	k.rebind(6)
	k.want(k.publish("b", false), codes.FailedPrecondition)
	k.ok(k.unpublish("a"))
	k.ok(k.publish("b", false))
}

func TestOneCallAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := newKubelet(t, capability("ext4", writers))
		k.before = func(change string) error {
			if change == "attach" {
				time.Sleep(waitMax + time.Minute)
			}
			return nil
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		var wg sync.WaitGroup
		var first error
		wg.Go(func() { first = k.stageUntil(ctx) })
		synctest.Wait()
		k.want(k.unstage(), codes.Aborted)
		k.ok(k.stage())
		wg.Wait()
		if got := fmt.Sprint(k.changes); first != nil || got != "[attach mount record resize resize]" {
			t.Errorf("%v, after %s", first, got)
		}
	})
}

func TestStatisticsAndHealth(t *testing.T) {
	k := newKubelet(t, capability("ext4", writers))
	if got := k.health(); got != "NotFound" {
		t.Errorf("health %q", got)
	}
	k.ok(k.publish("a", false))
	k.ok(os.Symlink(k.dir, k.path("link")))
	usage, err := k.s.statistics(testID, k.path("link/a"))
	k.ok(err)
	if b, i := usage[0], usage[1]; b.Total != 100<<10 || b.Used != 70<<10 || b.Available != 20<<10 || i.Total != 10 || i.Used != 6 {
		t.Errorf("usage %v", usage)
	}
	for state, want := range map[host.State]string{host.Healthy: "", host.Degraded: "PathsLost", host.Failed: "NoPath", host.Stale: "NotAttached"} {
		k.attachment.State = state
		if k.health() != want {
			t.Errorf("%s: health %q, want %q", state, k.health(), want)
		}
	}
}

func TestUsage(t *testing.T) {
	for _, c := range []struct {
		use  *csi.VolumeCapability
		code codes.Code
	}{
		{nil, codes.InvalidArgument},
		{capability("ext4", 0), codes.InvalidArgument},
		{capability("btrfs", writers), codes.InvalidArgument},
		{capability("", many), codes.FailedPrecondition},
		{capability("", csi.VolumeCapability_AccessMode_MULTI_NODE_SINGLE_WRITER), codes.FailedPrecondition},
		{capability("", writers, "noatime,bind"), codes.InvalidArgument},
		{capability("", readers, "rw"), codes.InvalidArgument},
	} {
		if _, err := parseUsage(c.use); status.Code(err) != c.code {
			t.Errorf("%v: %v, want %v", c.use, err, c.code)
		}
	}
	const label = `context="system_u:object_r:container_file_t:s0:c1,c2"`
	u, err := parseUsage(capability("", writers, "noatime,ro", label))
	if got := strings.Join(u.flags, ","); err != nil || !u.readOnly() || got != "noatime,ro,"+label {
		t.Errorf("flags %s, %v", got, err)
	}
}

// TestMountsThroughTwoPaths has the kubelet's directory at two paths, as in a container that also mounts the node's root.
func TestMountsThroughTwoPaths(t *testing.T) {
	mounts := table{
		{mount.MountInfo{ID: 1, Major: 8, Root: "/var/kubelet", MountPoint: "/kubelet"}},
		{mount.MountInfo{ID: 2, Major: 8, Root: "/", MountPoint: "/node"}},
		{mount.MountInfo{ID: 3, ParentID: 1, Major: 254, Minor: 3, Root: "/", MountPoint: "/kubelet/staging"}},
		{mount.MountInfo{ID: 4, ParentID: 2, Major: 254, Minor: 3, Root: "/", MountPoint: "/node/var/kubelet/staging"}},
		{mount.MountInfo{ID: 5, ParentID: 1, Major: 254, Minor: 3, Root: "/", MountPoint: "/kubelet/pod"}},
	}
	if got := mounts.others([]device{fakeDisk}, "/kubelet/staging"); len(got) != 1 || got[0].ID != 5 {
		t.Errorf("other mounts: %+v", got)
	}
}
