package csicmd

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/chunkserver"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// TestController goes through the cases in which claims meet each other, an administrator or a limit. They share a
// cluster, since most are cheaper than its start.
func TestController(t *testing.T) {
	testRig(t, smallCluster(), "--quota 1G", func(r *rig) {
		for _, check := range []func(){
			r.checkParameters, r.checkDeletedClaim, r.checkOtherSnapshots, r.checkStaticVolume, r.checkPublish, r.checkExclusion,
			r.checkGroups, r.checkChangedBlocks, r.checkQuota, r.checkNoQuorum,
			r.checkConnection, // it removes the driver's user
		} {
			check()
			r.holds()
		}
	})
}

func TestLongChain(t *testing.T) {
	long(t)
	testRig(t, smallCluster(), "", (*rig).checkChain)
}

func TestLargestGroup(t *testing.T) {
	long(t)
	testRig(t, smallCluster(), "", (*rig).checkLargestGroup)
}

// inTrash reports whether a volume can be undeleted.
func (r *rig) inTrash(id string) bool {
	return slices.ContainsFunc(result(r, r.cluster.Admin.ListVolumes, &metav1.ListVolumesRequest{Deleted: true}).GetVolumes(),
		func(v *metav1.Volume) bool { return hex.EncodeToString(v.GetNaa()) == id })
}

// listed returns the ids of the driver's volumes and then of its snapshots, from pages of one entry.
func (r *rig) listed() (ids []string) {
	for q := (&csi.ListVolumesRequest{MaxEntries: 1}); ; {
		reply := result(r, r.ListVolumes, q)
		for _, e := range reply.GetEntries() {
			ids = append(ids, e.GetVolume().GetVolumeId())
		}
		q.StartingToken = reply.GetNextToken()
		if q.StartingToken == "" {
			break
		}
	}
	for q := (&csi.ListSnapshotsRequest{MaxEntries: 1}); ; {
		reply := result(r, r.ListSnapshots, q)
		for _, e := range reply.GetEntries() {
			ids = append(ids, e.GetSnapshot().GetSnapshotId())
		}
		q.StartingToken = reply.GetNextToken()
		if q.StartingToken == "" {
			return ids
		}
	}
}

func (r *rig) lists(want ...string) {
	r.t.Helper()
	if got := slices.Sorted(slices.Values(r.listed())); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		r.t.Errorf("the driver lists %q, want %q", got, want)
	}
}

func (r *rig) checkParameters() {
	q := r.claim(1_000_000, "", "blockSize", "4096", "trash", "false", "iops", "500", "bandwidth", "20Mi",
		"csi.storage.k8s.io/pvc/name", "data", "csi.storage.k8s.io/pvc/namespace", "shop")
	q.MutableParameters = map[string]string{"iops": "700"}
	q.Secrets = map[string]string{"key": "a secret of the class"}
	r.secrets = append(r.secrets, q.Secrets["key"])
	id := result(r, r.CreateVolume, q).GetVolume().GetVolumeId()
	v := r.show(id)
	r.expect(v.GetName() == claimPrefix+q.Name && v.GetSize() == 1_003_520 && v.GetLogicalBlock() == 4096, v)
	r.expect(v.GetLimit().GetIops() == 700 && v.GetLimit().GetBytesPerSecond() == 20*mib, v)
	says(r.t, r.run("volume list --selector namespace=shop,claim=data"), v.GetName())
	r.expect(result(r, r.CreateVolume, q).GetVolume().GetVolumeId() == id, q)
	q.CapacityRange.RequiredBytes = 2 * mib
	refusal(r, r.CreateVolume, q, codes.AlreadyExists, "1003520 bytes")

	modify := &csi.ControllerModifyVolumeRequest{VolumeId: id, MutableParameters: map[string]string{"iops": "none"}}
	result(r, r.ControllerModifyVolume, modify)
	modify.MutableParameters = map[string]string{"iops": "900", "weight": "99999"}
	refusal(r, r.ControllerModifyVolume, modify, codes.InvalidArgument, "weight")
	v = r.show(id)
	r.expect(v.GetLimit().GetIops() == 0 && v.GetLimit().GetBytesPerSecond() == 20*mib, v)

	refusal(r, r.CreateVolume, r.claim(mib, "", "pool", "none"), codes.InvalidArgument, "no pool")
	refusal(r, r.CreateVolume, r.claim(mib, "", "iops", "1"), codes.InvalidArgument, "out of range")
	refusal(r, r.CreateVolume, r.claim(mib, id, "pool", "fast"), codes.InvalidArgument, "pool of its source")
	refusal(r, r.CreateVolume, r.claim(mib, id, "blockSize", "512"), codes.InvalidArgument, "blocks of 4096 bytes")
	q = r.claim(4096, id)
	q.CapacityRange.LimitBytes = 4096
	refusal(r, r.CreateVolume, q, codes.OutOfRange, "raise the limit")
	r.holds(id)

	q = r.claim(mib, "")
	q.Name = strings.Repeat("ü ", 42)
	odd := result(r, r.CreateVolume, q).GetVolume().GetVolumeId()
	r.lists(id, odd)
	r.remove(id, odd)
	r.expect(!r.inTrash(id) && r.inTrash(odd), "the trash")
}

func (r *rig) checkDeletedClaim() {
	id, content := r.written()
	name := r.show(id).GetName()
	first := r.take(id)
	second := r.take(id)
	r.remove(id, id)
	r.lists(first, second)
	refusal(r, r.ControllerGetVolume, &csi.ControllerGetVolumeRequest{VolumeId: id}, codes.NotFound, "kept for its snapshots")
	refusal(r, r.CreateSnapshot, &csi.CreateSnapshotRequest{Name: "late", SourceVolumeId: id}, codes.NotFound, "deleted")
	refusal(r, r.CreateVolume, r.claim(mib, id), codes.NotFound, "deleted")

	q := r.claim(mib, first)
	q.Name = strings.TrimPrefix(name, claimPrefix)
	restored := result(r, r.CreateVolume, q).GetVolume().GetVolumeId()
	r.remove(first)
	r.holds(id, second, restored)
	r.remove(second)
	r.holds(restored)
	r.expect(r.inTrash(id), id)
	r.run("volume purge %sdeleted-%s", claimPrefix, id)
	r.reads(restored, mib, content)
	r.remove(restored)
}

func (r *rig) checkOtherSnapshots() {
	scheduled := r.create(mib, "")
	r.run("volume snapshot schedule naa:%s --every 1h --keep 3", scheduled)
	r.await("the schedule takes a snapshot", func() bool { return r.show(scheduled).GetSnapshots() == 1 })
	r.lists(scheduled)
	r.remove(scheduled)
	r.holds()
	r.expect(r.inTrash(scheduled), scheduled)

	id, content := r.written()
	r.run("volume snapshot create naa:%s --name monday", id)
	monday := id + "@monday"
	r.remove(id)
	r.holds(id, monday)
	r.lists()
	r.expect(len(result(r, r.ListSnapshots, &csi.ListSnapshotsRequest{SnapshotId: monday}).GetEntries()) == 1, monday)
	refusal(r, r.DeleteSnapshot, &csi.DeleteSnapshotRequest{SnapshotId: monday}, codes.FailedPrecondition, "did not take")
	restored := r.create(mib, monday)
	r.reads(restored, mib, content)
	r.remove(restored)
	r.run("volume snapshot delete %sdeleted-%s", claimPrefix, monday)
	r.stop()
	r.start()
	r.await("the driver deletes the hidden volume", func() bool { return r.inTrash(id) })
}

func (r *rig) checkStaticVolume() {
	const alone = csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER
	create := func(name string, labels map[string]string) string {
		return hex.EncodeToString(result(r, r.cluster.Admin.CreateVolume, &metav1.CreateVolumeRequest{Name: name, Size: mib, Labels: labels}).GetNaa())
	}
	id := create(claimPrefix+"old", nil)
	outside := create("outside", nil)
	node := r.node("worker-1")
	other := create(claimPrefix+"b-pvc", map[string]string{"csi.ashlar.dev/owner": claimPrefix + "b-*"})
	r.run("volume snapshot create naa:%s --name csi.other", other)
	r.lists()
	for _, foreign := range []string{id, other} {
		refusal(r, r.DeleteVolume, &csi.DeleteVolumeRequest{VolumeId: foreign}, codes.FailedPrecondition, "did not create")
	}
	refusal(r, r.DeleteSnapshot, &csi.DeleteSnapshotRequest{SnapshotId: other + "@csi.other"}, codes.FailedPrecondition, "did not take")
	refusal(r, r.CreateSnapshot, &csi.CreateSnapshotRequest{Name: "s", SourceVolumeId: other}, codes.FailedPrecondition, "take it over")
	refusal(r, r.ControllerPublishVolume, node.request(outside, alone), codes.NotFound, outside)
	r.remove(outside)
	r.show(outside)
	q := r.claim(mib, "")
	q.Name = "old"
	refusal(r, r.CreateVolume, q, codes.AlreadyExists, "did not create")

	r.use(id, nil, func(*attached) {
		refusal(r, r.ControllerPublishVolume, node.request(id, alone), codes.FailedPrecondition, "outside Kubernetes")
		result(r, r.ControllerUnpublishVolume, &csi.ControllerUnpublishVolumeRequest{VolumeId: id})
		r.expect(len(r.show(id).GetBindings()) == 1, "the host was unbound")
	})
	r.expect(r.open(node, id, result(r, r.ControllerPublishVolume, node.request(id, alone)))(), "the login")
	result(r, r.ControllerExpandVolume, &csi.ControllerExpandVolumeRequest{VolumeId: id, CapacityRange: &csi.CapacityRange{RequiredBytes: 2 * mib}})
	snapshot := r.take(id)
	clone := r.create(2*mib, id)
	r.lists(id, snapshot, clone)
	result(r, r.ControllerUnpublishVolume, &csi.ControllerUnpublishVolumeRequest{VolumeId: id, NodeId: node.id})
	r.remove(snapshot, clone)
	r.holds(id, other, other+"@csi.other")
	r.run("volume delete naa:%s", id)
	r.run("volume label naa:%s csi.ashlar.dev/owner=%s*", other, claimPrefix)
	r.remove(other, other+"@csi.other")
}

func (r *rig) checkPublish() {
	const alone, shared = csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER, csi.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER
	id := r.create(mib, "")
	a := r.node("worker-1")
	b := r.node("worker-2")
	published := func(n keyedNode, mode csi.VolumeCapability_AccessMode_Mode) func() bool {
		logsIn := r.open(n, id, result(r, r.ControllerPublishVolume, n.request(id, mode)))
		r.expect(logsIn(), "the login of "+n.id)
		return logsIn
	}
	first := published(a, alone)
	published(a, alone)
	refusal(r, r.ControllerPublishVolume, b.request(id, alone), codes.FailedPrecondition, a.id)
	refusal(r, r.ControllerPublishVolume, b.request(id, shared), codes.FailedPrecondition, a.id)
	refusal(r, r.ControllerPublishVolume, a.request(id, shared), codes.AlreadyExists, "another access mode")
	refusal(r, r.DeleteVolume, &csi.DeleteVolumeRequest{VolumeId: id}, codes.FailedPrecondition, "in use")
	result(r, r.ControllerUnpublishVolume, &csi.ControllerUnpublishVolumeRequest{VolumeId: id, NodeId: b.id})
	r.expect(first(), "another node was unpublished")

	published(r.node("worker-1"), alone) // the node has lost its key
	result(r, r.ControllerUnpublishVolume, &csi.ControllerUnpublishVolumeRequest{VolumeId: id, NodeId: a.id})
	r.expect(!first(), "a login after unpublishing")

	mounted := a.request(id, shared)
	mounted.VolumeCapability.AccessType = &csi.VolumeCapability_Mount{Mount: &csi.VolumeCapability_MountVolume{}}
	refusal(r, r.ControllerPublishVolume, mounted, codes.InvalidArgument, "volumeMode: Block")
	first, second := published(a, shared), published(b, shared)
	nodes := result(r, r.ListVolumes, &csi.ListVolumesRequest{}).GetEntries()[0].GetStatus().GetPublishedNodeIds()
	r.expect(first() && slices.Equal(nodes, []string{a.id, b.id}), nodes)
	result(r, r.ControllerUnpublishVolume, &csi.ControllerUnpublishVolumeRequest{VolumeId: id})
	r.expect(!first() && !second(), "a login after unpublishing all nodes")
	r.remove(id)
}

// checkExclusion holds up the request of a call whose caller has given up.
func (r *rig) checkExclusion() {
	id := r.create(mib, "")
	other := r.create(mib, "")
	node := r.node("worker-1")
	ctx, giveUp := context.WithCancel(r.t.Context())
	defer giveUp()
	release := make(chan struct{})
	r.proxy.trap.Store(new(func(method string, forward func()) bool {
		if method == "BindVolume" {
			giveUp()
			<-release
		}
		forward()
		return false
	}))
	defer r.proxy.trap.Store(nil)
	_, err := r.ControllerPublishVolume(ctx, node.request(id, csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER))
	unpublish := &csi.ControllerUnpublishVolumeRequest{VolumeId: id, NodeId: node.id}
	refusal(r, r.ControllerUnpublishVolume, unpublish, codes.Aborted, "in progress")
	refusal(r, r.DeleteVolume, &csi.DeleteVolumeRequest{VolumeId: id}, codes.Aborted, "in progress")
	r.remove(other)
	close(release)
	r.expect(grpcstatus.Code(err) == codes.Canceled, err)
	result(r, r.ControllerUnpublishVolume, unpublish)
	r.remove(id)
}

// checkChain clones and restores more generations than a chain of bases can have.
func (r *rig) checkChain() {
	id, content := r.written()
	for generation := range 20 {
		source := id
		if generation%2 == 1 {
			source = r.take(id)
		}
		clone := r.create(mib, source)
		r.remove(id, source)
		id = clone
		r.use(id, content, func(v *attached) { v.write(generation*8192, 4096) })
		r.await("the flatten ends", func() bool { return r.show(id).GetWork() == nil })
	}
	r.reads(id, mib, content)

	for r.show(id).GetBase().GetDepth() < 8 { // rollbacks lengthen the chain too
		base := r.show(id).GetBase()
		if advised := base.GetFlatten() == metav1.FlattenAdvice_FLATTEN_ADVICE_ADVISED; advised != (base.GetDepth() >= 6) {
			r.t.Errorf("the base %v has the wrong advice", base)
		}
		snapshot := r.take(id)
		_, name, _ := strings.Cut(snapshot, "@")
		r.run("volume rollback naa:%s --to %s --keep-as before --attached", id, name)
		r.remove(snapshot)
		r.run("volume snapshot delete naa:%s@before", id)
	}
	if base := r.show(id).GetBase(); base.GetFlatten() != metav1.FlattenAdvice_FLATTEN_ADVICE_REQUIRED {
		r.t.Errorf("the base %v does not require a flatten", base)
	}
	tooDeep := r.take(id)
	refusal(r, r.CreateVolume, r.claim(mib, tooDeep), codes.ResourceExhausted, "flatten")
	clone := r.create(mib, id)
	r.reads(clone, mib, content)
	r.remove(tooDeep, id, clone)
}

func (r *rig) checkGroups() {
	id, volumes, snapshots := r.group()
	r.lists(slices.Concat(volumes, snapshots)...)
	q := &csi.CreateVolumeGroupSnapshotRequest{Name: strings.TrimPrefix(id, "csi-group."), SourceVolumeIds: volumes[:1]}
	refusal(r, r.CreateVolumeGroupSnapshot, q, codes.AlreadyExists, "other volumes")
	refusal(r, r.DeleteSnapshot, &csi.DeleteSnapshotRequest{SnapshotId: snapshots[0]}, codes.InvalidArgument, "part of a group")
	refusal(r, r.DeleteVolumeGroupSnapshot, &csi.DeleteVolumeGroupSnapshotRequest{GroupSnapshotId: id, SnapshotIds: snapshots[:1]},
		codes.InvalidArgument, "lacks")
	member := result(r, r.GetSnapshot, &csi.GetSnapshotRequest{SnapshotId: snapshots[0]}).GetSnapshot()
	r.expect(member.GetGroupSnapshotId() == id, member)
	s := result(r, r.cluster.Admin.ShowSnapshot, &metav1.ShowSnapshotRequest{Volume: "naa:" + volumes[0], Name: id, NoSpace: true})
	r.expect(len(s.GetTogether()) == 1, s) // one write barrier
	r.remove(r.create(mib, snapshots[1]))
	r.removeGroup(id, volumes)
}

func (r *rig) checkLargestGroup() {
	q := &csi.CreateVolumeGroupSnapshotRequest{Name: "large"}
	for range 65 {
		q.SourceVolumeIds = append(q.SourceVolumeIds, r.create(mib, ""))
	}
	refusal(r, r.CreateVolumeGroupSnapshot, q, codes.FailedPrecondition, "64 volumes")
	r.remove(q.SourceVolumeIds[64])
	q.SourceVolumeIds = q.SourceVolumeIds[:64]
	g := result(r, r.CreateVolumeGroupSnapshot, q).GetGroupSnapshot()
	r.expect(len(g.GetSnapshots()) == 64 && g.GetReadyToUse(), g)
	r.removeGroup(g.GetGroupSnapshotId(), q.SourceVolumeIds)
}

func (r *rig) checkChangedBlocks() {
	const kib = 1024
	id := r.create(40*mib, "")
	content := make([]byte, 48*mib)
	empty := r.take(id)
	r.use(id, content, func(v *attached) {
		v.write(0, 8*kib)
		v.write(100*kib+512, 512)
		v.write(200*kib, 64*kib)
		v.write(16*mib-4*kib, 8*kib) // in two chunks
		v.write(40*mib-4*kib, 4*kib)
	})
	first := r.take(id)
	result(r, r.ControllerExpandVolume, &csi.ControllerExpandVolumeRequest{VolumeId: id, CapacityRange: &csi.CapacityRange{RequiredBytes: 48 * mib}})
	r.use(id, content, func(v *attached) {
		v.write(4*kib, 8*kib)
		v.unmap(208*kib, 16*kib)
		v.write(44*mib, 4*kib)
	})
	second, third := r.take(id), r.take(id)
	clone := r.create(48*mib, second)
	inherited := r.take(clone)
	r.remove(id)
	for _, c := range []struct {
		from, to         string
		offset, capacity int64
		want             string
	}{
		{"", empty, 0, 40 * mib, ""},
		{"", first, 0, 40 * mib, "0+8 100+4 200+64 16380+8 40956+4"},
		{"", first, 232*kib + 1, 40 * mib, "232+32 16380+8 40956+4"},
		{"", first, 16*mib + 4*kib, 40 * mib, "40956+4"},
		{"", first, 40 * mib, 40 * mib, ""},
		{"", inherited, 0, 48 * mib, "0+12 100+4 200+8 224+40 16380+8 40956+4 45056+4"},
		{first, second, 0, 48 * mib, "4+8 208+16 45056+4"},
		{first, second, 41 * mib, 48 * mib, "45056+4"},
		{second, third, 0, 48 * mib, ""},
	} {
		if got, capacity, err := r.changes(r.t.Context(), c.from, c.to, c.offset); got != c.want || capacity != c.capacity || err != nil {
			r.t.Errorf("%+v: %q of %d bytes, %v", c, got, capacity, err)
		}
	}
	for _, c := range []struct {
		from, to string
		offset   int64
		want     codes.Code
	}{
		{"", first, -1, codes.OutOfRange},
		{"", first, 40*mib + 1, codes.OutOfRange},
		{"", id + "@none", 0, codes.NotFound},
		{second, first, 0, codes.InvalidArgument},
		{first, inherited, 0, codes.InvalidArgument},
	} {
		if _, _, err := r.changes(r.t.Context(), c.from, c.to, c.offset); grpcstatus.Code(err) != c.want {
			r.t.Errorf("%+v: %v", c, err)
		}
	}
	r.remove(empty, first, second, third, inherited, clone)
}

// capacity returns the available capacity and the largest size of a volume.
func (r *rig) capacity(pool string) (available, largest int64) {
	reply := result(r, r.GetCapacity, &csi.GetCapacityRequest{
		Parameters: map[string]string{"pool": pool, "csi.storage.k8s.io/fstype": "xfs"},
		VolumeCapabilities: []*csi.VolumeCapability{{ // as the provisioner sends it
			AccessType: &csi.VolumeCapability_Mount{Mount: &csi.VolumeCapability_MountVolume{}}, AccessMode: &csi.VolumeCapability_AccessMode{},
		}},
	})
	return reply.GetAvailableCapacity(), reply.GetMaximumVolumeSize().GetValue()
}

func (r *rig) checkQuota() {
	id := r.create(400*mib, "")
	available, largest := r.capacity("default")
	r.expect(available == 624*mib && largest == available, largest)
	available, largest = r.capacity("none")
	r.expect(available == 0 && largest == 0, largest)
	refusal(r, r.CreateVolume, r.claim(625*mib, ""), codes.ResourceExhausted, "quota")
	refusal(r, r.CreateVolume, r.claim(625*mib, id), codes.ResourceExhausted, "quota") // the clone fits, but cannot grow
	r.holds(id)
	rest := r.create(624*mib, id)
	refusal(r, r.CreateVolume, r.claim(400*mib, id), codes.ResourceExhausted, "quota")
	expand := &csi.ControllerExpandVolumeRequest{VolumeId: id, CapacityRange: &csi.CapacityRange{RequiredBytes: 401 * mib}}
	refusal(r, r.ControllerExpandVolume, expand, codes.ResourceExhausted, "quota")
	r.holds(id, rest)
	available, largest = r.capacity("default")
	r.expect(available == 0 && largest == 0, largest)
	r.remove(rest)
	result(r, r.ControllerExpandVolume, expand)
	r.remove(id)
}

// awaitHealth waits until a volume has exactly the given conditions, in both calls.
func (r *rig) awaitHealth(id, want string) {
	r.t.Helper()
	reasons := func(all ...*csi.VolumeHealth) (text string) {
		for _, h := range all {
			for _, e := range h.GetHealthStatuses() {
				text += fmt.Sprint(" ", e.GetStatus(), ":", e.GetReason())
			}
		}
		return strings.TrimSpace(text)
	}
	r.await("the volume's health is "+want, func() bool {
		one := result(r, r.ControllerGetVolumeHealth, &csi.ControllerGetVolumeHealthRequest{VolumeId: id}).GetVolumeHealth()
		all := result(r, r.ControllerListVolumeHealth, &csi.ControllerListVolumeHealthRequest{}).GetEntries()
		return reasons(one) == want && reasons(all...) == want
	})
}

// checkNoQuorum checks that a node is not reported as unpublished before it is fenced.
func (r *rig) checkNoQuorum() {
	id := r.create(mib, "")
	node := r.node("worker-1")
	r.expect(r.open(node, id, result(r, r.ControllerPublishVolume, node.request(id, csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER)))(), id)
	r.awaitHealth(id, "")
	r.cluster.Chunkservers[0].Kill()
	r.awaitHealth(id, "DEGRADED:ReplicaDown")
	r.cluster.Chunkservers[1].Kill()
	r.awaitHealth(id, "INACCESSIBLE:NoQuorum DEGRADED:ReplicaDown")
	unpublish := &csi.ControllerUnpublishVolumeRequest{VolumeId: id, NodeId: node.id}
	for range 2 { // the second call finds no binding
		ctx, cancel := context.WithTimeout(r.t.Context(), 20*time.Second)
		_, err := r.ControllerUnpublishVolume(ctx, unpublish)
		cancel()
		r.expect(grpcstatus.Code(err) == codes.Unavailable && strings.Contains(err.Error(), "copyset"), err)
	}
	refusal(r, r.CreateSnapshot, &csi.CreateSnapshotRequest{Name: "s", SourceVolumeId: id}, codes.Unavailable, "no quorum")
	r.cluster.Chunkservers[0].Start()
	r.cluster.Chunkservers[1].Start()
	result(r, r.ControllerUnpublishVolume, unpublish)
	r.awaitHealth(id, "")
	r.remove(id)
}

// checkConnection takes away a console, and replaces the token. It then does without a console.
func (r *rig) checkConnection() {
	once := func() {
		r.t.Helper()
		reply, err := r.CreateVolume(r.t.Context(), r.claim(mib, ""))
		must(r.t, err)
		r.remove(reply.GetVolume().GetVolumeId())
	}
	stops := r.behindConsoles(2)
	once()
	stops[0]()
	once()
	r.newToken("--replace")
	once()

	r.restart()
	once()
	r.newToken("--replace")
	once()
	r.run("user remove kubernetes")
	refusal(r, r.ListVolumes, &csi.ListVolumesRequest{}, codes.Unauthenticated, "token")
	refusal(r, r.CreateVolume, r.claim(mib, ""), codes.Unavailable, "token") // an earlier attempt might have left a volume
	says(r.t, r.log.String(), `"method":"CreateVolume"`, `"code":"Unauthenticated"`)
}

// fullPoolCapacity is the capacity of each disk in TestFullPool.
const fullPoolCapacity = 32 * mib

// TestFullPool fills the pool from a host.
func TestFullPool(t *testing.T) {
	testenv.Slow(t)
	cfg := smallCluster()
	cfg.Chunkserver = func(c *chunkserver.Config) {
		c.Capacity = fullPoolCapacity
		c.Reserve = 8 * mib
		c.CheckpointEvery = time.Second
	}
	testRig(t, cfg, "", (*rig).checkFullPool)
}

func (r *rig) checkFullPool() {
	available, largest := r.capacity("default")
	r.expect(available > fullPoolCapacity/2 && available <= fullPoolCapacity && largest == 1<<50, available)

	r.run("pool set default --reserve-volumes")
	available, largest = r.capacity("default")
	r.expect(largest > 0 && largest == available, largest)
	r.run("pool set default --reserve-volumes=false")

	r.run("pool set default --overcommit-max 2")
	_, largest = r.capacity("default")
	r.expect(largest > available && largest <= 2*fullPoolCapacity, largest)
	refusal(r, r.CreateVolume, r.claim(2*fullPoolCapacity+mib, ""), codes.ResourceExhausted, "usable capacity")
	r.run("pool set default --overcommit-max 0")

	id := r.create(1024*mib, "", "trash", "false")
	snapshot := r.take(id)
	r.use(id, nil, func(v *attached) {
		var err error
		for at := int64(0); err == nil; at += mib {
			_, err = v.host.WriteAt(bytes.Repeat([]byte{1}, mib), at)
		}
		var full *initiator.StatusError // SPACE ALLOCATION FAILED WRITE PROTECT
		r.expect(errors.As(err, &full) && full.Key == 0x07 && full.ASC == 0x27 && full.ASCQ == 0x07, err)
	})
	r.awaitHealth(id, "DEGRADED:PoolFull")
	available, largest = r.capacity("default")
	r.expect(available == 0 && largest == 0, available)
	refusal(r, r.CreateVolume, r.claim(mib, ""), codes.ResourceExhausted, "free space")
	refusal(r, r.CreateVolume, r.claim(2048*mib, snapshot), codes.ResourceExhausted, "free space")
	r.remove(r.create(1024*mib, id, "trash", "false"), r.take(id)) // a clone and a snapshot take no space
	r.holds(id, snapshot)
	r.remove(id, snapshot)
	r.await("the space is free again", func() bool {
		available, _ := r.capacity("default")
		return available > fullPoolCapacity/2
	})
	r.remove(r.create(mib, ""))
}

// TestManyClaims provisions and publishes many claims at the same time, through a console with HTTPS.
func TestManyClaims(t *testing.T) {
	long(t)
	const count = 200
	cfg := smallCluster()
	cfg.Gateways = 2
	testRig(t, cfg, fmt.Sprint("--quota ", count, "G"), func(r *rig) { r.checkManyClaims(count) })
}

func (r *rig) checkManyClaims(count int) {
	r.behindConsoles(1)
	var nodes []keyedNode
	for i := range 10 {
		nodes = append(nodes, r.node(fmt.Sprint("worker-", i)))
	}
	claims := make([]*csi.CreateVolumeRequest, count)
	ids := make([]string, count)
	replies := make([]*csi.ControllerPublishVolumeResponse, count)
	for i := range claims {
		claims[i] = r.claim(1024*mib, "", "csi.storage.k8s.io/pvc/name", fmt.Sprint("data-", i), "csi.storage.k8s.io/pvc/namespace", "shop")
	}
	r.concurrently(count, func(ctx context.Context, i int) error {
		created, err := r.CreateVolume(ctx, claims[i])
		if err != nil {
			return err
		}
		ids[i] = created.GetVolume().GetVolumeId()
		replies[i], err = r.ControllerPublishVolume(ctx, nodes[i%10].request(ids[i], csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER))
		return err
	})
	r.holds(ids...)
	for i, id := range ids {
		r.await("the login to "+id, r.open(nodes[i%10], id, replies[i]))
	}
	refusal(r, r.CreateVolume, r.claim(mib, ""), codes.ResourceExhausted, "quota")
	r.concurrently(count, func(ctx context.Context, i int) error {
		_, err := r.ControllerUnpublishVolume(ctx, &csi.ControllerUnpublishVolumeRequest{VolumeId: ids[i], NodeId: nodes[i%10].id})
		if err == nil {
			_, err = r.DeleteVolume(ctx, &csi.DeleteVolumeRequest{VolumeId: ids[i]})
		}
		return err
	})
}

// concurrently runs f for all claims at the same time, with retries.
func (r *rig) concurrently(count int, f func(context.Context, int) error) {
	var wg sync.WaitGroup
	for i := range count {
		wg.Go(func() {
			if err := r.retry(func(ctx context.Context) error { return f(ctx, i) }); err != nil {
				r.t.Errorf("claim %d: %v", i, err)
			}
		})
	}
	wg.Wait()
	if r.t.Failed() {
		r.t.FailNow()
	}
}
