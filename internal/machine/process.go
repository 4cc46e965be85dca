package machine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sys/unix"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
)

const (
	// The delay before a restart doubles from delayMin to delayMax. It starts over once a daemon has run for stableAfter.
	delayMin    = 250 * time.Millisecond
	delayMax    = 10 * time.Second
	stableAfter = time.Minute
	// stopMax is how long a daemon may take to stop before it is killed, and killMax how long it may then take to exit.
	// The four steps of stopOrder stay below the 90 s that systemd allows by default.
	stopMax = 20 * time.Second
	killMax = 2 * time.Second
)

// process is the state of one daemon, across its restarts. The supervisor's loop owns it.
type process struct {
	spec *spec
	// running is nil between two runs. stopping is when it was asked to stop, or zero.
	running           *os.Process
	started, stopping time.Time
	// output, build, admin and handover belong to running. admin is its address for /readyz.
	output   *output
	build    build
	admin    string
	handover *metav1.GatewayHandover
	// next is the earliest time of the next start, and delay the last delay.
	next  time.Time
	delay time.Duration

	state, reason string
	since         time.Time
	restarts      uint32
	// exited is the reason for the last unplanned exit, until the daemon is ready again.
	exited string
	// awaited means that an upgrade has stopped the daemon while it was ready, and that it has not been ready since.
	awaited bool
}

func (p *process) set(state, reason string) (changed bool) {
	if state != p.state {
		p.since = time.Now()
	}
	changed = state != p.state || reason != p.reason
	p.state, p.reason = state, reason
	return changed
}

func (p *process) status() *metav1.DaemonStatus {
	return &metav1.DaemonStatus{
		Version: cmp.Or(p.build.Version, daemon.Version), Handover: p.handover,
		Name: p.spec.name, Role: p.spec.role, State: p.state, Error: p.reason, Restarts: p.restarts, SinceUnixMs: p.since.UnixMilli(),
		Address: cmp.Or(p.spec.advertised, p.spec.ports[0].Address), Dir: p.spec.dir,
	}
}

// stuck reports whether the process has survived SIGKILL. Nothing waits for it then.
func (s *supervisor) stuck(p *process) bool {
	return p.running != nil && !p.stopping.IsZero() && time.Since(p.stopping) > s.stopMax+killMax
}

// stop takes the next step in stopping a running daemon.
func (s *supervisor) stop(p *process) {
	log := s.log.With(zap.String("name", p.spec.name))
	switch {
	case p.stopping.IsZero():
		p.stopping = time.Now()
		log.Info("stopping a daemon", zap.Error(daemon.Terminate(p.running)))
	case s.stuck(p):
		if p.set(apistate.ProcessFailed, "it does not exit even after SIGKILL, probably because a disk hangs: see dmesg") {
			log.Error("a daemon does not exit", zap.String("why", p.reason))
		}
	case time.Since(p.stopping) > s.stopMax:
		if p.set(apistate.ProcessFailed, fmt.Sprintf("it did not stop within %v, and was killed", s.stopMax)) {
			log.Warn("killing a daemon that did not stop in time", zap.Error(p.running.Kill()))
		}
	}
}

// restart stops a daemon if it is running, and lets it start without delay.
func (s *supervisor) restart(name string) {
	for _, p := range s.processes {
		if p.spec.name != name {
			continue
		}
		p.next = time.Time{}
		if p.running != nil {
			s.stop(p)
		}
	}
}

// start starts a daemon if it is due and can run.
func (s *supervisor) start(p *process) {
	if time.Now().Before(p.next) {
		return
	}
	state := apistate.ProcessStarting
	err := s.checkCertificate(p.spec.role)
	if err == nil {
		state = apistate.ProcessFailed
		err = s.address.blocker
	}
	if err == nil {
		err = s.cfg.checkPorts(p.spec)
	}
	if err != nil {
		level := zap.WarnLevel
		if state == apistate.ProcessStarting { // usual during setup
			level = zap.InfoLevel
		}
		if p.set(state, err.Error()) {
			s.log.Log(level, "a daemon cannot start yet", zap.String("name", p.spec.name), zap.String("why", p.reason))
		}
		return
	}
	p.started = time.Now()
	if err := s.spawn(p); err != nil {
		s.failed(p, fmt.Sprintf("cannot start its process: %v", err))
		return
	}
	p.set(apistate.ProcessStarting, p.exited)
	s.log.Info("started a daemon", zap.String("name", p.spec.name), zap.Int("pid", p.running.Pid))
}

// failed schedules the restart of a daemon.
func (s *supervisor) failed(p *process, reason string) {
	if time.Since(p.started) > stableAfter {
		p.delay = 0
	}
	p.delay = min(max(2*p.delay, delayMin), delayMax)
	p.next = time.Now().Add(p.delay)
	p.exited = reason
	p.restarts++
	p.set(apistate.ProcessFailed, reason)
	s.log.Error("a daemon has failed", zap.String("name", p.spec.name), zap.String("why", reason), zap.Duration("restart in", p.delay))
}

// checkPorts explains why a daemon could not listen.
func (c *Config) checkPorts(s *spec) error {
	for _, p := range s.ports {
		host, port, _ := net.SplitHostPort(p.Address)
		if _, err := netip.ParseAddr(host); err != nil && host != "" {
			continue // resolving a name could block
		}
		l, err := (&net.ListenConfig{}).Listen(context.Background(), "tcp", p.Address)
		switch {
		case err == nil:
			_ = l.Close() // it had no connections
		case p.Optional:
		case errors.Is(err, unix.EADDRNOTAVAIL) && p.key == "portals": // the gateway serves its other portals meanwhile
		case errors.Is(err, unix.EADDRINUSE):
			return fmt.Errorf("another program listens on %s: find it with \"ss -ltnp sport = :%s\", and stop it", p.Address, port)
		case errors.Is(err, unix.EADDRNOTAVAIL) && host == c.Address:
			return errNoAddress(host)
		case errors.Is(err, unix.EADDRNOTAVAIL):
			return fmt.Errorf("the machine does not have the address %s: bring up its network, or change the key %s in machine.yaml", host, c.sourceOf(s, p.key))
		}
	}
	return nil
}

// inUse reports whether a program listens on an IP:PORT.
func inUse(address string) bool {
	if _, err := netip.ParseAddrPort(address); err != nil {
		return false // resolving a name could block
	}
	l, err := (&net.ListenConfig{}).Listen(context.Background(), "tcp", address)
	if err == nil {
		_ = l.Close() // it had no connections
	}
	return errors.Is(err, unix.EADDRINUSE)
}

// spawn starts the process of a daemon, and the goroutines that watch it.
func (s *supervisor) spawn(p *process) error {
	cmd := daemon.ChildCommand(self(), environment(), append([]string{p.spec.role}, p.spec.args...)...)
	cmd.Args[0], cmd.Dir = "ashlar", "/"
	var roles []string
	for _, d := range s.specs {
		roles = append(roles, d.role)
	}
	daemon.ShareCPUs(cmd, p.spec.role, roles)
	if p.spec.role == roleGateway {
		cmd.Env = append(cmd.Env, daemon.InstalledBinaryEnv+"="+s.installed.path)
	}
	if p.spec.text != "" {
		done, err := s.passConfig(cmd, p.spec)
		if err != nil {
			return err
		}
		defer done()
	}
	pipe, w, err := os.Pipe()
	if err != nil {
		return err
	}
	defer w.Close() //nolint:errcheck // the child has its own descriptor
	cmd.Stdout, cmd.Stderr = w, w
	admin := p.spec.admin
	if p.spec.role == roleWorker && inUse(admin) { // another program would respond to the probes
		admin = ""
	}
	// SIGKILL, because a daemon that hangs would keep its ports from the next supervisor. Daemons survive a crash.
	daemon.AttachChild(cmd, syscall.SIGKILL)
	if err := cmd.Start(); err != nil {
		return errors.Join(err, pipe.Close())
	}
	p.running = cmd.Process
	p.build = ownBuild()
	p.admin = admin
	p.output = &output{name: p.spec.name, pipe: pipe, log: s.logs.of(p.spec.name)}
	s.watch(p)
	return nil
}

// watch starts the goroutines that follow one run of a daemon. They end with its process.
func (s *supervisor) watch(p *process) {
	run, out := p.running, p.output
	ctx, cancel := context.WithCancel(context.Background())
	if p.state != apistate.ProcessRunning {
		go s.awaitReady(ctx, p, run, p.admin, p.spec)
	}
	if p.spec.role == roleGateway {
		go s.followHandovers(ctx, p, run, p.admin)
	}
	go func() { // the loop waits for its event, unless the process is stuck
		printed := out.forward()
		// Only the loop reaps the process. So its state, which an exec passes on, never has a PID that is free.
		for errors.Is(unix.Waitid(unix.P_PID, run.Pid, nil, unix.WEXITED|unix.WNOWAIT, nil), unix.EINTR) {
		}
		cancel()
		s.post(func() { s.exited(p, printed) })
	}()
}

// exited handles the exit of a daemon. printed is the error or panic in its output.
func (s *supervisor) exited(p *process, printed string) {
	state, _ := p.running.Wait() // exitReason does without
	_ = p.output.pipe.Close()    // only read from
	planned := !p.stopping.IsZero()
	log := p.output.log
	p.running = nil
	p.stopping = time.Time{}
	p.output = nil
	p.build = build{}
	p.handover = nil
	if planned {
		p.set(apistate.ProcessStarting, "")
		return
	}
	log.crashed(p.state == apistate.ProcessRunning)
	s.failed(p, exitReason(state, printed))
}

// awaitReady probes one run of a daemon until it is ready.
func (s *supervisor) awaitReady(ctx context.Context, p *process, run *os.Process, admin string, spec *spec) {
	for pause := tickEvery / 2; wait.Sleep(ctx, pause) == nil; pause = min(pause+tickEvery/10, time.Second) {
		responds, why := probe(ctx, admin, spec)
		if !responds {
			continue
		}
		s.post(func() {
			switch {
			case p.running != run || !p.stopping.IsZero():
			case why != nil:
				p.set(apistate.ProcessStarting, cmp.Or(p.exited, strings.TrimPrefix(why.Error(), spec.role+": ")))
			default:
				p.exited = ""
				p.awaited = false
				p.set(apistate.ProcessRunning, "")
				s.log.Info("a daemon is ready", zap.String("name", spec.name))
			}
		})
		if why == nil {
			return
		}
	}
}

// probe asks a daemon whether it is ready. One without an admin address is ready when it listens, and a worker, which
// need not listen, when it runs.
func probe(ctx context.Context, admin string, s *spec) (responds bool, why error) {
	if s.role == roleWorker && (admin == "" || s.mayBeRefused) {
		return true, nil
	}
	if admin != "" {
		return daemon.ProbeReady(ctx, admin)
	}
	conn, err := (&net.Dialer{Timeout: time.Second}).DialContext(ctx, "tcp", s.ports[0].Address)
	if err != nil {
		return false, err
	}
	_ = conn.Close() // nothing was sent
	return true, nil
}

// passConfig adds --config to a command. If the file cannot be written, the daemon gets a file in memory. The caller calls
// done after the start.
func (s *supervisor) passConfig(cmd *exec.Cmd, spec *spec) (done func(), err error) {
	file, err := s.writeConfig(spec)
	if err == nil {
		cmd.Args = append(cmd.Args, "--config", file)
		return func() {}, nil
	}
	s.log.Warn("cannot write the configuration of a daemon, so it is passed in memory", zap.String("name", spec.name), zap.Error(err))
	f, err := memoryFile(spec.name+".yaml", []byte(spec.text))
	if err != nil {
		return nil, err
	}
	cmd.Args = append(cmd.Args, "--config", "/proc/self/fd/3")
	cmd.ExtraFiles = []*os.File{f}
	return func() { _ = f.Close() }, nil
}

// writeConfig writes the configuration file of a daemon.
func (s *supervisor) writeConfig(spec *spec) (file string, err error) {
	file = s.cfg.runFile(spec.name + ".yaml")
	text := "# Generated by ashlar machine run. To change a key, set it under overrides in " + s.source.file + ".\n" + spec.text
	return file, updateFile(file, []byte(text))
}

// memoryFile returns a file that needs no disk.
func memoryFile(name string, content []byte) (*os.File, error) {
	fd, err := unix.MemfdCreate(name, unix.MFD_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("memfd_create", err)
	}
	f := os.NewFile(uintptr(fd), name)
	if _, err := f.Write(content); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// updateFile replaces a file unless it already has the content.
func updateFile(file string, content []byte) error {
	if old, err := os.ReadFile(file); err == nil && slices.Equal(old, content) {
		return nil
	}
	return replaceFile(file, content)
}

// self returns a path of the running program. After a package upgrade the usual path has another release, which a daemon must
// not get just because it has crashed. That path is preferred otherwise, because it gives the process its name.
func self() string {
	if path, _ := os.Executable(); isRunning(path) {
		return path
	}
	return runningFile
}

// environment returns the environment of the daemons. It has no variable that would override machine.yaml, select other
// credentials, or let a daemon speak to systemd.
func environment() []string {
	return slices.DeleteFunc(os.Environ(), func(v string) bool {
		return strings.HasPrefix(v, "ASHLAR_") || strings.HasPrefix(v, "NOTIFY_SOCKET=")
	})
}
