package dev

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/admin/console"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// readyTimeout is how long the daemons and the whole cluster may take to become ready, apart from their syncs.
	readyTimeout = 60 * time.Second
	// startSyncs bounds the syncs that a first start waits for one after another.
	startSyncs = 1000
	// workerTimeout is how long the start waits for the workers.
	workerTimeout = 10 * time.Second
	// stopTimeout is how long a daemon may take to stop before it is killed.
	stopTimeout = 20 * time.Second
	// pollEvery is the interval between readiness checks.
	pollEvery = 50 * time.Millisecond
)

// runner starts and stops the daemons of a dev cluster, either in this process or as separate processes.
type runner interface {
	// start starts an instance without waiting for it to become ready.
	start(inst *instance) error
	// stop stops an instance, if it is running, and waits for it.
	stop(inst *instance) error
	// ended delivers the instances that exited without being stopped. If fatal is set, the cluster shuts down.
	ended() <-chan endedInstance
}

type endedInstance struct {
	inst  *instance
	err   error
	fatal bool
}

// runCluster runs a cluster until ctx is done. No daemon outlives it: the daemons are stopped in order, and killed once
// hurry is closed.
func runCluster(ctx context.Context, hurry <-chan struct{}, o *options, stdout, stderr io.Writer) (err error) {
	if err := checkOpenFiles(o); err != nil {
		return err
	}
	unlock, err := lockDir(o.dir, o.separate)
	if err != nil {
		return err
	}
	defer unlock()
	if err := awaitGone(ctx, o.dir, stderr); err != nil {
		return err
	}
	if err := checkFreeSpace(o, stderr); err != nil {
		return err
	}
	instances, err := plan(o)
	if err != nil {
		return err
	}
	if err := checkPorts(ctx, instances, o.portsWait()); err != nil {
		return err
	}
	var r runner
	if o.separate {
		s := newSeparate(o, hurry, stderr)
		defer s.close()
		r = s
	} else {
		r = newInProcess(o, hurry)
	}
	defer func() { err = errors.Join(err, stopAll(o.dir, r, instances, hurry)) }()
	path, err := startCluster(ctx, o, r, instances, stderr)
	if err != nil {
		if ctx.Err() != nil {
			return nil
		}
		return err
	}
	suggest(o, stderr)
	defer startConsole(ctx, o, instances, stderr)()
	fmt.Fprintf(stdout, "ready iscsi://%s/%s\n", localAddress(o.portal), path)
	defer startGatewayCleanup(ctx, o, stderr)()
	for {
		select {
		case <-ctx.Done():
			return nil
		case e := <-r.ended():
			if e.fatal {
				return endedError(o, e)
			}
			next := "restarting it"
			if !o.restart {
				next = fmt.Sprintf("restart it with: ashlar dev start %s --dir %s", e.inst.name(), o.dir)
			}
			fmt.Fprintf(stderr, "ashlar dev: %s exited: %v; %s\n", e.inst.name(), e.err, next)
		}
	}
}

// stopAll stops any extra daemons started by "ashlar dev start", then the planned ones in reverse order.
func stopAll(dir string, r runner, instances []*instance, hurry <-chan struct{}) error {
	var errs []error
	for _, inst := range alive(dir) {
		if !slices.ContainsFunc(instances, func(i *instance) bool { return i.name() == inst.name() }) {
			errs = append(errs, inst.stop(dir, hurry))
		}
	}
	for _, inst := range slices.Backward(instances) {
		errs = append(errs, r.stop(inst))
	}
	select {
	case <-hurry:
		return errors.New("the daemons were killed before they could shut down: the next start may take longer")
	default:
		return errors.Join(errs...)
	}
}

func endedError(o *options, e endedInstance) error {
	return fmt.Errorf("%s exited: %w%s (see %s)", e.inst.name(), e.err, remedy(e.err), e.inst.logFile(o.dir))
}

// startCluster starts the daemons in order, each kind once the previous one is ready, and sets up the volume. It
// returns the LUN of the volume.
func startCluster(ctx context.Context, o *options, r runner, instances []*instance, stderr io.Writer) (path string, err error) {
	timeout := startTimeout(o.dir, stderr)
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("the cluster did not become ready within %v; see the logs in %s", timeout, filepath.Join(o.dir, "log")))
	defer cancel()
	reporter := newWaitReporter(stderr)
	removed := 0
	for _, kind := range []string{"etcd", "metaserver", "chunkserver", "gateway"} {
		switch kind {
		case "chunkserver":
			err = initAuthority(ctx, o, stderr)
			if err == nil {
				instances, removed, err = withoutRemoved(ctx, o, instances, reporter)
			}
		case "gateway":
			path, err = setUp(ctx, o, o.chunkservers-removed, reporter)
		}
		if err != nil {
			return "", err
		}
		var started []*instance
		for _, inst := range instances {
			if inst.role.Name != kind {
				continue
			}
			fresh := kind == "chunkserver" && !exists(inst.dataDir(o.dir))
			if err := r.start(inst); err != nil {
				return "", err
			}
			// New chunkservers start one at a time, so that chunkserver-N gets the id N.
			if fresh {
				if err := awaitReady(ctx, o, r, inst, reporter); err != nil {
					return "", err
				}
			}
			started = append(started, inst)
		}
		for _, inst := range started {
			if err := awaitReady(ctx, o, r, inst, reporter); err != nil {
				return "", err
			}
		}
	}
	if err := startWorkers(ctx, o, r, instances, reporter); err != nil {
		return "", err
	}
	return path, awaitPaths(ctx, o)
}

// startTimeout returns how long the start may take on the disk of dir. It warns if that disk is slow.
func startTimeout(dir string, stderr io.Writer) time.Duration {
	began := time.Now()
	_ = atomicfile.SyncDir(dir) // the daemons report a disk that fails
	took := time.Since(began)
	if took > time.Second/4 {
		fmt.Fprintf(stderr, "ashlar dev: a sync in %s takes %v, so the start may take minutes: choose a --dir on a faster disk\n", dir, took.Round(10*time.Millisecond))
	}
	return readyTimeout + (startSyncs * took).Truncate(time.Second)
}

// startWorkers starts the workers and waits for them. The cluster runs without a worker that is not ready in time, such as
// one without a certificate in a cluster that has an authority.
func startWorkers(ctx context.Context, o *options, r runner, instances []*instance, reporter *waitReporter) error {
	ctx, cancel := context.WithTimeoutCause(ctx, workerTimeout, errNoWorker)
	defer cancel()
	for _, inst := range instances {
		if inst.role.Name != daemon.Worker.Name {
			continue
		}
		if err := r.start(inst); err != nil {
			return err
		}
		if err := awaitReady(ctx, o, r, inst, reporter); errors.Is(err, errNoWorker) {
			fmt.Fprintf(reporter.to, "ashlar dev: %v\n", err)
		} else if err != nil {
			return err
		}
	}
	return nil
}

var errNoWorker = errors.New("backups need a worker")

// awaitReady waits until an instance reports ready on /readyz. If that takes long, it prints the reason.
func awaitReady(ctx context.Context, o *options, r runner, inst *instance, reporter *waitReporter) error {
	last := errors.New("not responding")
	began := time.Now()
	for {
		switch answers, why := inst.ready(ctx); {
		case answers && why == nil:
			return nil
		case inst.tooOld(why):
			if err := finishOfflineUpgrade(ctx, o, inst, reporter.to); err != nil {
				return err
			}
			began = time.Now()
		case answers:
			last = why
		}
		if time.Since(began) > reportAfter {
			reporter.report(inst.name() + ": " + last.Error())
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%s is not ready: %w; %w", inst.name(), last, context.Cause(ctx))
		case e := <-r.ended():
			return endedError(o, e)
		case <-time.After(pollEvery):
		}
	}
}

// ready probes an instance's /readyz. It reports whether the instance responded and, if it is not ready, why.
func (i *instance) ready(ctx context.Context) (answers bool, why error) {
	return daemon.ProbeReady(ctx, i.cfg.Base().AdminListen)
}

// waitReporter prints what the cluster is waiting for, once per reason.
type waitReporter struct {
	to       io.Writer
	reported map[string]bool
}

func newWaitReporter(to io.Writer) *waitReporter {
	return &waitReporter{to: to, reported: map[string]bool{}}
}

func (t *waitReporter) report(text string) {
	if !t.reported[text] {
		t.reported[text] = true
		fmt.Fprintf(t.to, "ashlar dev: waiting: %s\n", text)
	}
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// lockDir creates the cluster's directory and locks it against another "ashlar dev". The lock file records whether the
// daemons run in this process.
func lockDir(dir string, separate bool) (unlock func(), err error) {
	f, err := openDir(dir)
	if err != nil {
		return nil, unwritable(err)
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		_ = f.Close()
		return nil, fmt.Errorf("%s is in use by another ashlar dev: stop it, or choose another --dir", dir)
	}
	note := ""
	if !separate {
		note = oneProcess
	}
	if err := os.WriteFile(f.Name(), []byte(note), 0o600); err != nil {
		_ = f.Close()
		return nil, unwritable(err)
	}
	return func() { _ = f.Close() }, nil
}

func unwritable(err error) error {
	var reason *fs.PathError
	if !errors.As(err, &reason) {
		return err
	}
	return fmt.Errorf("cannot write %s: %w: choose another --dir", reason.Path, reason.Err)
}

// oneProcess is the content of the lock file of a cluster without --separate.
const oneProcess = "one process\n"

// runsInOne reports whether the cluster in dir is running in a single process.
func runsInOne(dir string) bool {
	f, err := os.Open(filepath.Join(dir, "LOCK"))
	if err != nil {
		return false
	}
	defer f.Close() //nolint:errcheck // only read from
	note, err := io.ReadAll(f)
	return err == nil && string(note) == oneProcess && unix.Flock(int(f.Fd()), unix.LOCK_SH|unix.LOCK_NB) != nil
}

// openDir creates the directories and opens the lock file.
func openDir(dir string) (*os.File, error) {
	for _, sub := range []string{"", "run", "log", "conf"} {
		if err := os.MkdirAll(filepath.Join(dir, sub), 0o700); err != nil {
			return nil, err
		}
	}
	return os.OpenFile(filepath.Join(dir, "LOCK"), os.O_CREATE|os.O_RDWR, 0o600)
}

// startConsole starts a dev cluster's console on loopback and prints its URL. The returned function stops the console
// and waits for it. If the console fails, the cluster runs without it.
func startConsole(ctx context.Context, o *options, instances []*instance, stderr io.Writer) (end func()) {
	_, port, _ := net.SplitHostPort(mustAddPort(o.meta, portConsole))
	id, err := trust.Open(o.identityDir(), trust.Metaserver, nil)
	var c *console.Console
	if err == nil {
		meta := o.metaserver(0, o.sealKeyFile())
		c, err = console.Listen(console.Options{
			Listen: net.JoinHostPort("127.0.0.1", port), Metaservers: o.metaAddresses(), Identity: id, LoopbackCalls: meta.LoopbackCalls(),
			OutageRemedy: func() action.Remedy { return outageRemedy(o, instances) },
		})
	}
	if err != nil {
		fmt.Fprintf(stderr, "ashlar dev: cannot start the console: %v\n", err)
		return func() {}
	}
	fmt.Fprintf(stderr, "ashlar dev: console %s\n", c.URL())
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := c.Run(ctx); err != nil {
			fmt.Fprintf(stderr, "ashlar dev: the console stopped: %v\n", err)
		}
	})
	return func() {
		cancel()
		wg.Wait()
	}
}

// outageRemedy says how to end an outage of the metadata service.
func outageRemedy(o *options, all []*instance) (steps action.Remedy) {
	for _, inst := range all {
		role := inst.role.Name
		if _, runs := inst.running(o.dir); o.separate && !runs && (role == daemon.Etcd.Name || role == daemon.Metaserver.Name) {
			steps = append(steps, action.Format("Start %s again (%s).", inst.name(), action.DevStart.With(inst.name(), o.dir)))
		}
	}
	return steps.Or(action.Remedy{action.Format("Read the logs in %s. If the cluster does not resume, restart it.", filepath.Join(o.dir, "log"))})
}
