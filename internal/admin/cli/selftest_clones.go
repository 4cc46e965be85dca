package cli

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/hosts/selftest"
)

// selftestClones returns the command that tests snapshots, clones and rollbacks in a cluster.
func selftestClones() *cobra.Command {
	c := newCommand("clones", "Test snapshot, clone, rollback and flatten in this cluster", cobra.NoArgs,
		func(ctx context.Context, inv *invocation, _ []string) error {
			r, err := runCloneTest(ctx, inv.Admin)
			if r == nil {
				return err
			}
			return errors.Join(finishSelftest(inv.Out, r, inv.JSON), err)
		})
	c.Long = c.Short + `.

The command creates two small volumes with a target each, logs in through a
gateway to verify what a host sees, and deletes them afterwards. If this is the
cluster's first clone, it finishes a pending upgrade.

The exit status is 1 if a check failed.`
	setDefaultTimeout(c, time.Minute)
	return c
}

const (
	cloneTestVolumeBytes = 64 << 20
	cloneTestDataBytes   = 256 << 10
	cloneTestInitiator   = "iqn.2026-11.dev.ashlar:selftest"
	cloneTestSnapshot    = "first"
	// cloneTestWaitMax bounds the wait for a gateway, and the removal of the volumes.
	cloneTestWaitMax = 20 * time.Second
	cloneTestPoll    = 50 * time.Millisecond
)

// cloneTest is the state of one run. The volume and its clone each have a target named after them.
type cloneTest struct {
	admin         metav1.AdminClient
	volume, clone string
	portal        string
	// hosts are logged in to the volume and to the clone.
	hosts [2]*selftest.Probe
	// first is the content of the snapshot, and changed that of the clone.
	first, changed []byte
}

// runCloneTest performs a snapshot, a clone, a rollback and a flatten on temporary volumes, and verifies each result
// from a host's point of view. It stops at the first failed check, and always deletes its volumes and targets.
func runCloneTest(ctx context.Context, admin metav1.AdminClient) (_ *selftest.Report, err error) {
	name := "selftest-" + strings.ToLower(rand.Text()[:8])
	r := &cloneTest{admin: admin, volume: name, clone: name + "-clone"}
	if r.portal, err = anyPortal(ctx, admin); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, r.remove(ctx)) }()
	if err := r.prepare(ctx); err != nil {
		return nil, err
	}
	report := &selftest.Report{Profile: "clones", Portal: r.portal, Target: cloneTestTarget(name)}
	for _, c := range []struct {
		area, title, want string
		do                func(context.Context) error
	}{
		{"snapshot", "is taken while a host is logged in", "a snapshot", r.takeSnapshot},
		{"clone", "has the data of the snapshot, and its own identity", "the same bytes, another NAA", r.makeClone},
		{"clone", "takes writes and unmaps that its volume does not see", "the new bytes only in the clone", r.changeClone},
		{"rollback", "is refused while a host is logged in", "a refusal", r.refuse},
		{"rollback", "tells the host, and brings the data back", "06/28/00, then the bytes of the snapshot", r.rollBack},
		{"flatten", "keeps the data, also without the snapshot", "the same bytes, no base", r.flatten},
	} {
		x := selftest.Result{Area: c.area, Check: c.title, Verdict: selftest.Pass, Expected: c.want}
		began := time.Now()
		if report.Failed > 0 {
			x.Verdict = selftest.Skip
			x.Found = "depends on the failed check"
		} else if err := c.do(ctx); err != nil {
			x.Verdict = selftest.Fail
			x.Found = status.Convert(err).Message()
			x.Advice = "See ashlar cluster status."
		} else {
			x.Found = time.Since(began).Round(time.Millisecond).String()
		}
		x.TookMS = time.Since(began).Milliseconds()
		report.Add(x)
	}
	return report, nil
}

// anyPortal returns a portal of a gateway that is up.
func anyPortal(ctx context.Context, admin metav1.AdminClient) (string, error) {
	r, err := admin.ListGateways(ctx, &metav1.ListGatewaysRequest{})
	for _, g := range r.GetGateways() {
		if g.GetUp() && len(g.GetPortals()) > 0 {
			return g.GetPortals()[0], nil
		}
	}
	if err == nil {
		err = errors.New("no gateway is up: see ashlar gateway list")
	}
	return "", err
}

func (r *cloneTest) prepare(ctx context.Context) error {
	if _, err := r.admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: r.volume, Size: cloneTestVolumeBytes}); err != nil {
		return err
	}
	return r.attach(ctx, 0, r.volume)
}

func cloneTestTarget(volume string) string { return "iqn.2026-11.dev.ashlar:" + volume }

// attach creates a target for a volume and logs a host in to it.
func (r *cloneTest) attach(ctx context.Context, host int, volume string) (err error) {
	target := cloneTestTarget(volume)
	if _, err := r.admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: target}); err != nil {
		return err
	}
	if _, err := r.admin.MapLUN(ctx, &metav1.MapLUNRequest{Iqn: target, Volume: volume}); err != nil {
		return err
	}
	if _, err := r.admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{
		Iqn: target, Initiator: &metav1.Initiator{Name: cloneTestInitiator}, ReplaceCredentials: true,
	}); err != nil {
		return err
	}
	r.hosts[host], err = selftest.NewProbe(ctx, selftest.HostOptions{
		URL: selftest.URL{Portal: r.portal, Target: target}, Initiator: cloneTestInitiator, Writes: selftest.AllBlocks, Timeout: cloneTestWaitMax,
	})
	return err
}

func randomBytes(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.Read(b) // never returns an error; it crashes the process instead
	return b
}

// compare checks that a host's logical unit starts with want.
func (r *cloneTest) compare(host int, want []byte) error {
	got, err := r.hosts[host].ReadAt(0, len(want))
	if err == nil && !bytes.Equal(got, want) {
		err = fmt.Errorf("volume %s has unexpected content", []string{r.volume, r.clone}[host])
	}
	return err
}

func (r *cloneTest) takeSnapshot(ctx context.Context) error {
	r.first = randomBytes(cloneTestDataBytes)
	if err := r.hosts[0].WriteAt(0, r.first); err != nil {
		return err
	}
	if _, err := r.admin.CreateSnapshot(ctx, &metav1.CreateSnapshotRequest{Volumes: []string{r.volume}, Name: cloneTestSnapshot}); err != nil {
		return err
	}
	return r.hosts[0].WriteAt(0, make([]byte, cloneTestDataBytes))
}

func (r *cloneTest) makeClone(ctx context.Context) error {
	if _, err := r.admin.CloneVolume(ctx, &metav1.CloneVolumeRequest{Volume: r.volume, Snapshot: cloneTestSnapshot, Name: r.clone}); err != nil {
		return err
	}
	if err := r.attach(ctx, 1, r.clone); err != nil {
		return err
	}
	var names [2]string
	for i, h := range r.hosts {
		all, err := h.Designators(h.Host)
		if err == nil {
			names[i], err = selftest.BestDesignator(all)
		}
		if err != nil {
			return err
		}
	}
	if names[0] == names[1] {
		return fmt.Errorf("the volume and its clone have the same identifier %s", names[0])
	}
	return r.compare(1, r.first)
}

func (r *cloneTest) changeClone(context.Context) error {
	const writeSame16, unmap, part = 0x93, 0x08, cloneTestDataBytes / 4
	h := r.hosts[1]
	r.changed = slices.Concat(randomBytes(part), make([]byte, part), r.first[2*part:])
	return errors.Join(
		h.WriteAt(0, r.changed[:part]), h.Run(selftest.RW16(writeSame16, unmap, h.At(part), uint32(part/h.BlockLen)), make([]byte, h.BlockLen)),
		r.compare(1, r.changed), r.compare(0, make([]byte, cloneTestDataBytes)))
}

func (r *cloneTest) refuse(ctx context.Context) error {
	_, err := r.admin.RollbackVolume(ctx, &metav1.RollbackVolumeRequest{Name: r.volume, Snapshot: cloneTestSnapshot})
	switch {
	case err == nil:
		return errors.New("the rollback was not refused")
	case strings.Contains(err.Error(), cloneTestInitiator):
		return nil
	}
	return err
}

func (r *cloneTest) rollBack(ctx context.Context) error {
	const unitAttention, mediumChanged = 0x06, 0x28
	if _, err := r.admin.RollbackVolume(ctx, &metav1.RollbackVolumeRequest{Name: r.volume, Snapshot: cloneTestSnapshot, Attached: true}); err != nil {
		return err
	}
	if _, err := r.hosts[0].Sense(make([]byte, 6), 0, nil, unitAttention, mediumChanged); err != nil {
		return fmt.Errorf("TEST UNIT READY: %w", err)
	}
	return r.compare(0, r.first)
}

func (r *cloneTest) flatten(ctx context.Context) error {
	if _, err := r.admin.DeleteSnapshot(ctx, &metav1.DeleteSnapshotRequest{Volumes: []string{r.volume}, Name: cloneTestSnapshot}); err != nil {
		return err
	}
	if _, err := r.admin.FlattenVolume(ctx, &metav1.FlattenVolumeRequest{Name: r.clone}); err != nil {
		return err
	}
	err := wait.Until(ctx, cloneTestPoll, func() (bool, error) {
		v, err := r.admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: r.clone})
		return v.GetBase() == nil, err
	})
	if err != nil {
		return err
	}
	return errors.Join(r.compare(1, r.changed), r.compare(0, r.first))
}

// remove deletes whichever targets and volumes were created.
func (r *cloneTest) remove(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cloneTestWaitMax)
	defer cancel()
	var failed error
	note := func(_ any, err error) {
		if err != nil && status.Code(err) != codes.NotFound {
			failed = fmt.Errorf("cannot delete volume %s, its clone or their targets: %s", r.volume, status.Convert(err).Message())
		}
	}
	for host, name := range []string{r.volume, r.clone} {
		if h := r.hosts[host]; h != nil {
			h.Close()
		}
		note(r.admin.UnmapLUN(ctx, &metav1.UnmapLUNRequest{Iqn: cloneTestTarget(name), Confirmed: new(true)}))
		note(r.admin.DeleteTarget(ctx, &metav1.DeleteTargetRequest{Iqn: cloneTestTarget(name)}))
		note(r.admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: name, Now: true, WithSnapshots: true}))
	}
	return failed
}
