//go:build e2e

package platforms

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

// Points in a call, other than those of wrap in guest/csi.sh. Publishing runs no tool, and statistics change nothing.
const (
	// killFrozen is the call's first change to the kubelet's directory, whose file system is frozen.
	killFrozen = "frozen"
	// killStopped is after the request was sent to a driver that is stopped.
	killStopped = "stopped"
)

// csiKillRound is one life of a volume on the node, with the point of each call at which the victim is killed, or "".
type csiKillRound struct {
	victim, kind           string
	blank                  bool
	stage, expand, unstage string
	// all also interrupts publish, unpublish, statistics and health.
	all bool
}

func csiKillRounds() []csiKillRound {
	const driver, gateway, meta = "driver", "gateway-1", "metaserver-1"
	return []csiKillRound{
		{driver, "ext4", true, "8 ^mkfs.ext4", "before ^multipathd resize", "before ^umount", true},
		{driver, "xfs", true, "8 ^mkfs.xfs", "before ^xfs_growfs", "after ^umount", false},
		{driver, "ext4", true, "after ^mkfs.ext4", "after ^multipathd resize", "after ^multipathd disablequeueing", false},
		{driver, "ext4", false, "after ^multipath -a", "after ^resize2fs", "after ^multipath -f", false},
		{driver, "ext4", false, "after ^iscsiadm -m node .* new", "", "after --logout", false},
		{driver, "xfs", false, "after ^blkid", "", "before ^iscsiadm -m node .* delete", false},
		{driver, "xfs", false, "after ^mount", "", "after ^multipath -w", false},
		{driver, "ext4", false, "before ^resize2fs", "", "", false},
		{driver, "block", false, "after --login", "before ^multipathd resize", "before ^multipath -f", true},
		{gateway, "ext4", true, "8 ^mkfs.ext4", "before ^multipathd resize", "before ^umount", true},
		{gateway, "xfs", true, "8 ^mkfs.xfs", "before ^xfs_growfs", "before --logout", false},
		{gateway, "ext4", false, "before --login", "before ^resize2fs", "before ^multipath -f", false},
		{gateway, "ext4", false, "before ^blkid", "", "", false},
		{gateway, "xfs", false, "before ^mount", "", "before ^umount", false},
		{gateway, "block", false, "after --login", "", "", false},
		{meta, "ext4", true, "8 ^mkfs.ext4", "before ^resize2fs", "before ^umount", true},
		{meta, "xfs", false, "before --login", "before ^multipathd resize", "before --logout", false},
	}
}

// csiKiller runs the rounds.
type csiKiller struct {
	rig *csiRig
	g   *csiGuest
	// written has the latest volume of each kind, and identities what identity returned for it.
	written    map[string]*csiVolume
	identities map[string]string
}

// TestCSINodeKill kills the driver, the only gateway or the only metaserver at a given point of each node call. The retry
// must succeed, the data and the file system's UUID must stay, and nothing may be left on the node.
func TestCSINodeKill(t *testing.T) {
	r := newCSIRig(t, 1)
	r.startController(t)
	g := r.boot(t, "node-1")
	g.sh(t, `mkfs.ext4 -q /run/kubelet.img 8M; mount /run/kubelet.img /var/lib/kubelet
		wrap iscsiadm multipath multipathd dmsetup blkid mkfs.ext4 mkfs.xfs mount umount resize2fs xfs_growfs`)
	g.startDriver(t)
	k := &csiKiller{r, g, map[string]*csiVolume{}, map[string]string{}}
	for i, round := range csiKillRounds() {
		if !t.Run(fmt.Sprintf("%d-%s-%s", i+1, round.victim, round.kind), func(t *testing.T) { k.run(t, round, fmt.Sprint("v", i+1)) }) {
			return
		}
	}
	for _, v := range k.written {
		k.check(t, v.on(t, g))
	}
}

// identity returns the UUID of a staged file system, or the checksum of the start of a raw block volume.
func (k *csiKiller) identity(t *testing.T, v *csiVolume) string {
	t.Helper()
	read := `dd if="$(map_of %s)" bs=1M count=1 iflag=direct status=none`
	if v.use.GetBlock() != nil {
		return k.g.sh(t, read+" | md5sum", v.id)
	}
	return k.g.sh(t, read+" of=/run/start; blkid -p -s UUID -o value /run/start", v.id)
}

// fill gives a started volume its data.
func (k *csiKiller) fill(t *testing.T, v *csiVolume) {
	t.Helper()
	if v.use.GetBlock() != nil {
		k.g.sh(t, "dd if=/dev/urandom of=%s bs=1M count=1 oflag=direct", v.target("a"))
	} else {
		v.write(t, "first")
		v.write(t, "last")
	}
	k.identities[v.id] = k.identity(t, v)
}

func (k *csiKiller) verify(t *testing.T, v *csiVolume) {
	t.Helper()
	if got := k.identity(t, v); got != k.identities[v.id] {
		t.Fatalf("the volume is %q, and was %q", got, k.identities[v.id])
	}
	if v.use.GetBlock() == nil {
		v.verify(t, "first", "last")
	}
}

// check starts a volume without a fault, verifies it and its file system, and stops it.
func (k *csiKiller) check(t *testing.T, v *csiVolume) {
	t.Helper()
	v.start(t)
	k.verify(t, v)
	e2e.Must(t, v.unpublish(t.Context(), "a"))
	e2e.Must(t, v.unstage(t.Context()))
	raw := v.as(csiUse("block", csiRWO))
	path := raw.start(t)
	if fsck := map[string]string{"ext4": "e2fsck -fn", "xfs": "xfs_repair -n"}[v.use.GetMount().GetFsType()]; fsck != "" {
		k.g.sh(t, "%s %s", fsck, path)
	}
	raw.stop(t)
	k.g.checkClean(t)
}

// volume returns the volume of a round, published to the node.
func (k *csiKiller) volume(t *testing.T, round csiKillRound, name string) *csiVolume {
	t.Helper()
	v := k.written[round.kind]
	if v != nil && !round.blank {
		return v.on(t, k.g)
	}
	if v != nil {
		k.check(t, v.on(t, k.g))
	}
	v = k.rig.create(t, name, csiSizes[round.kind], csiUse(round.kind, csiRWO), nil).on(t, k.g)
	if !round.blank {
		v.start(t)
		k.fill(t, v)
		v.stop(t)
	}
	return v.on(t, k.g)
}

func (k *csiKiller) run(t *testing.T, round csiKillRound, name string) {
	v := k.volume(t, round, name)
	k.written[round.kind] = v
	frozen, stopped := "", ""
	if round.all {
		frozen, stopped = killFrozen, killStopped
	}
	k.g.sh(t, "mkdir %s; : >/run/csi/commands", v.staging())
	k.interrupt(t, round.victim, "stage", round.stage, v.stage)
	k.interrupt(t, round.victim, "publish", frozen, func(ctx context.Context) error { return v.publish(ctx, "a", false) })
	// Only a mkfs that did not finish is repeated.
	most := 0
	if round.blank {
		most = 2
		if strings.HasPrefix(round.stage, "after") {
			most = 1
		}
		k.fill(t, v)
	}
	if runs := strings.Count(k.g.sh(t, "cat /run/csi/commands"), "mkfs."); runs > most {
		t.Fatalf("mkfs ran %d times", runs)
	}
	k.verify(t, v)
	k.interrupt(t, round.victim, "statistics", stopped, func(ctx context.Context) error {
		_, err := k.g.NodeGetVolumeStats(ctx, &csi.NodeGetVolumeStatsRequest{VolumeId: v.id, VolumePath: v.target("a")})
		return err
	})
	k.interrupt(t, round.victim, "health", stopped, func(ctx context.Context) error {
		_, err := k.g.NodeGetVolumeHealth(ctx, &csi.NodeGetVolumeHealthRequest{VolumeId: v.id})
		return err
	})
	if round.expand != "" {
		before := v.bytes(t, "a").GetTotal()
		v.grow(t, 32<<20)
		k.interrupt(t, round.victim, "expand", round.expand, func(ctx context.Context) error { return v.expand(ctx, "a") })
		if after := v.bytes(t, "a").GetTotal(); after < before+28<<20 {
			t.Errorf("32 MiB more changed the size from %d to %d bytes", before, after)
		}
	}
	if round.kind != "block" { // this stays in the page cache until the unmount, and is verified in the next round
		k.g.sh(t, "cd %s; head -c 300000 /dev/urandom >>last; md5sum last >/run/last.md5; cp /run/last.md5 .", v.target("a"))
	}
	k.interrupt(t, round.victim, "unpublish", frozen, func(ctx context.Context) error { return v.unpublish(ctx, "a") })
	k.interrupt(t, round.victim, "unstage", round.unstage, v.unstage)
	k.g.sh(t, "rmdir %s", v.staging())
	k.g.checkClean(t)
	v.fence(t)
}

// interrupt starts a call, kills the victim at a point of it, starts the victim again, and retries the call.
func (k *csiKiller) interrupt(t *testing.T, victim, name, point string, call func(context.Context) error) {
	t.Helper()
	if point == "" {
		e2e.Must(t, call(t.Context()))
		return
	}
	hold := fmt.Sprintf("echo '%s' >/run/csi/hold", point)
	held := "test -s /run/csi/held"
	release := "rm /run/csi/held"
	switch point {
	case killFrozen:
		hold, release = "fsfreeze -f /var/lib/kubelet", "fsfreeze -u /var/lib/kubelet"
		held = "grep -qs mnt_want_write /proc/$(</run/csi/pid)/task/*/stack"
	case killStopped:
		hold, release = "kill -STOP $(</run/csi/pid)", "kill -CONT $(</run/csi/pid) || true"
		held = "true"
	}
	k.g.sh(t, "%s", hold)
	var first error
	ended := make(chan struct{})
	sent := k.g.sent.Load()
	go func() {
		defer close(ended)
		first = call(t.Context())
	}()
	e2e.Eventually(t, "the request is sent", func() bool { return k.g.sent.Load() > sent+40 }) // a ping has 17 bytes
	k.g.sh(t, "held() { %s; }; await held", held)
	select {
	case <-ended:
		t.Fatalf("%s has ended before %q: %v", name, point, first)
	default:
	}
	if victim == "driver" {
		if point == killFrozen {
			k.g.sh(t, "kill_driver; %s; await_driver_exit", release)
		} else {
			k.g.sh(t, "kill_driver; await_driver_exit; %s", release)
		}
		<-ended
		if first == nil {
			t.Fatalf("%s has succeeded without a driver", name)
		}
		k.g.startDriver(t)
	} else {
		e2e.Must(t, k.rig.cl.Kill(victim))
		k.g.sh(t, "%s", release)
		select { // the outage lasts until the call has ended, unless the call waits for its end
		case <-ended:
		case <-time.After(3 * time.Second):
		}
		e2e.Must(t, k.rig.cl.StartRole(t.Context(), victim))
		<-ended
	}
	t.Logf("%s, killed at %q: %v", name, point, grpcstatus.Code(first))
	retryCSICall(t, name, call)
	// Not every call needs the session, but the next one may fail without it before it reaches its point.
	k.g.sh(t, `up() { ! grep -qsvxE 'LOGGED_IN|running' /sys/class/iscsi_session/*/{state,device/target*/*/state}; }; await up`)
}
