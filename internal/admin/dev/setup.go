package dev

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/cli"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// targetName returns the name of the target that exports a dev cluster's volume. Target names are lower case.
func targetName(volume string) string { return "iqn.2026-11.dev.ashlar:" + strings.ToLower(volume) }

const (
	// reportAfter is how long a step is retried before the reason is printed.
	reportAfter = 5 * time.Second
	// reportNoSpaceAfter is how long an out-of-space error is retried, because chunkservers that have just started have
	// not reported their free space yet.
	reportNoSpaceAfter = 10 * time.Second
)

// setUp waits until the store is ready, then creates and exports the volume unless an earlier run did. It returns
// TARGET/LUN for the ready line. chunkservers is the number of those that were started.
func setUp(ctx context.Context, o *options, chunkservers int, reporter *waitReporter) (path string, err error) {
	client, err := o.dial()
	if err != nil {
		return "", err
	}
	defer client.Close() //nolint:errcheck // no data can be lost
	e := &volumeSetup{admin: client.Admin(), opts: o, stderr: reporter.to}
	waits := func(err error) {
		reporter.report(err.Error())
		st, err := e.admin.ClusterStatus(ctx, &metav1.ClusterStatusRequest{})
		if err != nil {
			return // the step reports the same error
		}
		for _, a := range st.GetAlarms() {
			if !o.isExpected(a) {
				reporter.report(a.GetText() + " " + a.GetRemedy())
			}
		}
	}
	for _, step := range []func(context.Context) error{
		func(ctx context.Context) error { return o.allStarted(copysetsServe(ctx, e.admin, chunkservers)) }, e.volume, e.target, e.lun, e.access,
		func(ctx context.Context) error { return closeCluster(ctx, client.Trust(), o, reporter.to) },
	} {
		if err := retryUntilReady(ctx, waits, func(ctx context.Context) error { return messageOnly(step(ctx)) }); err != nil {
			return "", fmt.Errorf("set up volume %s: %w", o.volumeName, err)
		}
	}
	return e.path, nil
}

// awaitPaths waits until every gateway knows the others. Until then, a host would discover only some of its paths.
func awaitPaths(ctx context.Context, o *options) error {
	if o.gateways == 1 {
		return nil
	}
	client, err := o.dial()
	if err != nil {
		return err
	}
	defer client.Close() //nolint:errcheck // no data can be lost
	if _, err := client.Admin().ListGateways(ctx, &metav1.ListGatewaysRequest{Settled: true}); err != nil {
		return fmt.Errorf("wait for the gateways: %w", messageOnly(err))
	}
	return nil
}

// isExpected reports whether an alarm is raised only because this run's gateways start last.
func (o *options) isExpected(a *metav1.Alarm) bool {
	switch a.GetId() {
	case alarm.HostWithoutPath.ID: // hosts of the previous run have no path yet
		return true
	case alarm.GatewayDown.ID, alarm.GatewayCutOff.ID, alarm.GatewayRefuses.ID:
		return slices.ContainsFunc(a.GetObjects(), o.isOwnGateway)
	}
	return false
}

func (o *options) isOwnGateway(object *metav1.AlarmObject) bool {
	for n := range o.gateways {
		if object.GetKind() == "gateway" && object.GetName() == gatewayName(n) {
			return true
		}
	}
	return false
}

// allStarted adds a likely cause to err, if an earlier run had more chunkservers.
func (o *options) allStarted(err error) error {
	had := o.chunkservers
	for exists((&instance{role: daemon.Chunkserver, number: had + 1}).dataDir(o.dir)) {
		had++
	}
	if err == nil || had == o.chunkservers {
		return err
	}
	return fmt.Errorf("%w; %s has the data of %d chunkservers, but only %d were started: use --chunkservers %d", err, o.dir, had, o.chunkservers, had)
}

// volumeSetup creates and exports the volume in idempotent steps.
type volumeSetup struct {
	admin  metav1.AdminClient
	opts   *options
	stderr io.Writer
	// path is the TARGET/LUN of the volume, and elsewhere means that the user has given it to other hosts. lun sets both.
	path      string
	elsewhere bool
}

// volume creates the volume, unless it exists. It warns if the existing volume has a different size.
func (e *volumeSetup) volume(ctx context.Context) error {
	name := e.opts.volumeName
	want := uint64(e.opts.volumeSize)
	v, err := e.admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: name})
	switch {
	case status.Code(err) == codes.NotFound:
		if err := e.otherSpelling(ctx); err != nil {
			return err
		}
		_, err := e.admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: name, Size: want})
		return unlessExists(err)
	case err != nil:
		return err
	case v.GetSize() != want && e.opts.volumeGiven:
		way := ""
		if v.GetSize() < want {
			way = fmt.Sprintf(" (to grow it: ashlar volume resize %s --size %s --meta %s)", name, e.sizeText(), e.opts.meta)
		}
		fmt.Fprintf(e.stderr, "ashlar dev: volume %s already exists with size %s, not %s%s\n", name, format.Size(v.GetSize()), format.Size(want), way)
	}
	return nil
}

// otherSpelling rejects a new volume whose name differs from an existing one only in case, because they would share a
// target.
func (e *volumeSetup) otherSpelling(ctx context.Context) error {
	list, err := e.admin.ListVolumes(ctx, &metav1.ListVolumesRequest{})
	if err != nil {
		return err
	}
	for _, v := range list.GetVolumes() {
		if strings.EqualFold(v.GetName(), e.opts.volumeName) {
			return status.Errorf(codes.AlreadyExists, "volume %s already exists, and target names are case-insensitive: use --volume %s=%s, or another name",
				v.GetName(), v.GetName(), e.sizeText())
		}
	}
	return nil
}

// sizeText returns the size as the user wrote it.
func (e *volumeSetup) sizeText() string {
	_, text, _ := strings.Cut(e.opts.volume, "=")
	return text
}

func (e *volumeSetup) target(ctx context.Context) error {
	_, err := e.admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: targetName(e.opts.volumeName)})
	return unlessExists(err)
}

// lun maps the volume in its target, unless the user has mapped or bound it elsewhere.
func (e *volumeSetup) lun(ctx context.Context) error {
	name := e.opts.volumeName
	target := targetName(name)
	v, err := e.admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: name})
	if err != nil {
		return err
	}
	for _, path := range v.GetMappedTo() {
		own := strings.HasPrefix(path, target+"/")
		e.elsewhere = e.elsewhere || !own
		if own || e.path == "" {
			e.path = path
		}
	}
	if e.path != "" {
		return nil
	}
	t, err := e.admin.MapVolumes(ctx, &metav1.MapVolumesRequest{Iqn: target, Volumes: []string{name}})
	for _, l := range t.GetLuns() {
		if l.GetVolume() == name {
			e.path = fmt.Sprintf("%s/%d", target, l.GetLun())
		}
	}
	return err
}

// access allows every initiator, unless the volume has hosts already. Other machines need --allow-any-host.
func (e *volumeSetup) access(ctx context.Context) error {
	host, _, _ := net.SplitHostPort(e.opts.portal)
	if !network.IsLoopback(host) && !e.opts.anyHost {
		return e.namedHostsOnly(ctx)
	}
	t, err := e.admin.ShowTarget(ctx, &metav1.ShowTargetRequest{Iqn: targetName(e.opts.volumeName)})
	if err != nil || len(t.GetInitiators()) > 0 || e.elsewhere {
		return err
	}
	_, err = e.admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{Iqn: t.GetIqn(), Initiator: &metav1.Initiator{Name: "*"}})
	return err
}

// namedHostsOnly fails if a target admits every initiator without a secret, as it may since a run on loopback. It says how to
// allow a host if the volume's target has none.
func (e *volumeSetup) namedHostsOnly(ctx context.Context) error {
	list, err := e.admin.ListTargets(ctx, &metav1.ListTargetsRequest{})
	if err != nil {
		return err
	}
	anybody := func(i *metav1.Initiator) bool { return i.GetName() == "*" && i.GetChapUser() == "" }
	for _, t := range list.GetTargets() {
		switch {
		case slices.ContainsFunc(t.GetInitiators(), anybody):
			return status.Errorf(codes.PermissionDenied, "target %s allows every initiator, and other machines can reach --portal %s: "+
				"add --allow-any-host, or start without --portal and run ashlar target deny %[1]s --initiator '*'", t.GetIqn(), e.opts.portal)
		case t.GetIqn() == targetName(e.opts.volumeName) && len(t.GetInitiators()) == 0:
			fmt.Fprintf(e.stderr, "ashlar dev: no host may use volume %s yet: run ashlar target allow %s --initiator NAME, "+
				"or restart with --allow-any-host\n", e.opts.volumeName, t.GetIqn())
		}
	}
	return nil
}

// statusError wraps a metaserver's error and prints only its message.
type statusError struct{ err error }

func (a *statusError) Error() string { return status.Convert(a.err).Message() }
func (a *statusError) Unwrap() error { return a.err }

func messageOnly(err error) error {
	if err == nil {
		return nil
	}
	return &statusError{err}
}

// retryUntilReady retries a step while the cluster is not ready for it. After reportAfter, it calls waits with each
// error.
func retryUntilReady(ctx context.Context, waits func(error), step func(context.Context) error) error {
	began := time.Now()
	for {
		err := step(ctx)
		if err == nil {
			return nil
		}
		waited := time.Since(began)
		switch status.Code(err) {
		case codes.Unavailable, codes.FailedPrecondition, codes.Unknown, codes.DeadlineExceeded:
		case codes.ResourceExhausted:
			if waited > reportNoSpaceAfter {
				return err
			}
		default:
			return err
		}
		if waited > reportAfter {
			waits(err)
		}
		if wait.Sleep(ctx, 2*pollEvery) != nil {
			return fmt.Errorf("%w (%w)", err, context.Cause(ctx))
		}
	}
}

// copysetsServe returns nil once all chunkservers are up and every copyset has a leader.
func copysetsServe(ctx context.Context, admin metav1.AdminClient, chunkservers int) error {
	list, err := admin.ListChunkservers(ctx, &metav1.ListChunkserversRequest{})
	if err != nil {
		return err
	}
	up := 0
	for _, c := range list.GetChunkservers() {
		if c.GetState() != metav1.ChunkserverState_CHUNKSERVER_STATE_DOWN { // a draining chunkserver serves
			up++
		}
	}
	if up < chunkservers {
		return fmt.Errorf("%d of %d chunkservers are up", up, chunkservers)
	}
	sets, err := admin.ListCopysets(ctx, &metav1.ListCopysetsRequest{})
	if err != nil {
		return err
	}
	if len(sets.GetCopysets()) == 0 {
		return errors.New("there are no copysets yet")
	}
	for _, c := range sets.GetCopysets() {
		if c.GetLeader() == 0 {
			return fmt.Errorf("copyset %d has no leader yet", c.GetId())
		}
	}
	return nil
}

func unlessExists(err error) error {
	if status.Code(err) == codes.AlreadyExists {
		return nil
	}
	return err
}

// suggest prints commands to try with the volume.
func suggest(o *options, stderr io.Writer) {
	where := ""
	if o.meta != defaultMeta {
		where = fmt.Sprintf(", after export %s=%s", cli.MetaEnv, strings.Join(o.metaAddresses(), ","))
	}
	fmt.Fprintf(stderr, `ashlar dev: to try snapshots and clones in another terminal%s:
  ashlar volume snapshot create %[2]s --name first
  ashlar volume clone %[2]s@first copy
  ashlar volume rollback %[2]s --to first
  ashlar selftest clones
`, where, o.volumeName)
}
