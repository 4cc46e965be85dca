package machine

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"os"
	"slices"
	"syscall"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sys/unix"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/machine/reexec"
)

// stateFormats are the formats of savedState that this release reads and writes. A release keeps the newest one of the
// previous release, so that the way back works. A field that other releases may ignore or lack needs no new format.
var stateFormats = []int{1}

// savedState is what the supervisor passes to its next program, as JSON.
type savedState struct {
	Format int `json:"format"`
	// Installed is the path of the installed binary, and Run is as in the report.
	Installed string `json:"installed"`
	Run       string `json:"run"`
	// File and Config are the path and the content of the configuration in use.
	File      string `json:"file"`
	Config    []byte `json:"config"`
	RemovedID string `json:"removed_id"`
	// Lock and Status are descriptors. Status is 0 if there is no socket yet.
	Lock      int                  `json:"lock"`
	Status    int                  `json:"status"`
	Processes []savedProcess       `json:"processes"`
	Orders    []savedOrder         `json:"orders"`
	Reported  string               `json:"reported"`
	Logs      map[string]savedTail `json:"logs"`
}

// savedProcess is a process. PID is 0 between two runs.
type savedProcess struct {
	Status   *metav1.DaemonStatus `json:"status"`
	Exited   string               `json:"exited"`
	Awaited  bool                 `json:"awaited"`
	PID      int                  `json:"pid"`
	Build    build                `json:"build"`
	Admin    string               `json:"admin"`
	Started  time.Time            `json:"started"`
	Stopping time.Time            `json:"stopping"`
	// Pipe is the descriptor of its output.
	Pipe   int   `json:"pipe"`
	Output lines `json:"output"`
}

// savedOrder is an order. Only an upgrade can be running during an exec.
type savedOrder struct {
	Status         *metav1.OrderStatus  `json:"status"`
	Upgrade        *metav1.UpgradeOrder `json:"upgrade"`
	RestartGateway bool                 `json:"restart_gateway"`
}

// readState decodes a state and its configuration. The check before an exec and the start after it both use it.
func readState(from io.Reader) (*savedState, *Config, error) {
	saved := &savedState{}
	if err := json.NewDecoder(from).Decode(saved); err != nil {
		return nil, nil, fmt.Errorf("the state of the supervisor: %w", err)
	}
	if !slices.Contains(stateFormats, saved.Format) {
		return nil, nil, fmt.Errorf("the state of the supervisor has the unknown format %d", saved.Format)
	}
	c, err := parse(saved.File, saved.Config, false)
	return saved, c, err
}

// checkExec implements checkFlag.
func checkExec(stdin io.Reader, stdout io.Writer) error {
	_, c, err := readState(stdin)
	if err == nil {
		err = checkDiskFormats(c)
	}
	if err != nil && !errors.Is(err, io.EOF) { // a supervisor that only asks for the abilities sends no state
		return err
	}
	return json.NewEncoder(stdout).Encode(ownAbilities())
}

// save returns the state, without descriptors and output.
func (s *supervisor) save(format int) *savedState {
	saved := &savedState{
		Format: format, Installed: s.installed.path, Run: s.runID, File: s.source.file, Config: s.source.text, RemovedID: s.removedID, Reported: s.reported,
	}
	for _, p := range s.processes {
		sp := savedProcess{Status: p.status(), Exited: p.exited, Awaited: p.awaited}
		if p.running != nil {
			sp.PID = p.running.Pid
			sp.Build = p.build
			sp.Admin = p.admin
			sp.Started = p.started
			sp.Stopping = p.stopping
		}
		saved.Processes = append(saved.Processes, sp)
	}
	for _, o := range s.orders {
		saved.Orders = append(saved.Orders, savedOrder{o.status, o.upgrade, o.restartGateway})
	}
	return saved
}

// switchTo re-executes the supervisor into b, after b has accepted the state. It returns only with an error.
func (s *supervisor) switchTo(ctx context.Context, b *binary) error {
	s.installed.busy.Lock()
	defer s.installed.busy.Unlock()
	var saved *savedState
	if err := s.until(ctx, func() (bool, error) {
		saved = s.save(b.format)
		return s.settled()
	}); err != nil {
		return err
	}
	text, _ := json.Marshal(saved) // plain values
	if _, err := s.installed.run(ctx, text, "machine", "run", "--"+checkFlag); err != nil {
		return fmt.Errorf("version %s cannot take over: %w", b.Build.Version, err)
	}
	s.log.Info("re-executing", zap.String("path", s.installed.path), zap.String("version", b.Build.Version))
	s.logs.queue.flush(flushMax) // now, because the daemons' output is not read during the second flush
	return s.until(ctx, func() (bool, error) {
		if ok, err := s.settled(); !ok {
			return false, err
		}
		if !s.installed.unchanged(b) || !slices.Equal(saved.Config, s.source.text) {
			return false, fmt.Errorf("%s or %s has changed during the check: try again", s.installed.path, s.source.file)
		}
		return false, s.exec(b.format)
	})
}

// settled reports whether each running daemon has the configuration in the file. The next program relies on that.
func (s *supervisor) settled() (bool, error) {
	if why := s.source.problem(); why != "" {
		return false, fmt.Errorf("correct the configuration file first: %s", why)
	}
	return s.applied == s.version && !slices.ContainsFunc(s.processes, func(p *process) bool { return !p.stopping.IsZero() && !s.stuck(p) }), nil
}

// exec replaces the program. If it fails, everything continues as before. It runs in the loop, so it is on the thread that
// has started the children, and no child is reaped meanwhile: one that exits stays a zombie for the next program.
func (s *supervisor) exec(format int) error {
	var kept descriptors
	defer kept.close()
	saved := s.save(format)
	saved.Lock = kept.add(s.locked)
	if l, resume := s.socket.pause(); l != nil {
		defer resume()
		saved.Status = kept.add(l)
	}
	for i, p := range s.processes {
		if p.running != nil {
			defer p.output.pause()()
			saved.Processes[i].Pipe = kept.add(p.output.pipe)
			saved.Processes[i].Output = p.output.lines
		}
	}
	saved.Logs = s.logs.save()
	text, _ := json.Marshal(saved) // plain values
	file, err := memoryFile("state", text)
	if err != nil {
		return fmt.Errorf("cannot save the state of the supervisor: %w", err)
	}
	defer file.Close() //nolint:errcheck // in memory
	fd := kept.add(file)
	if kept.err != nil {
		return fmt.Errorf("cannot pass on the descriptors of the supervisor: %w", kept.err)
	}
	s.logs.queue.flush(tickEvery)
	return fmt.Errorf("cannot run %s: %w", s.installed.path, reexec.Exec(s.installed.path, fd))
}

// descriptors are duplicates that stay open across an exec.
type descriptors struct {
	fds []int
	err error
}

func (d *descriptors) add(c syscall.Conn) (fd int) {
	raw, err := c.SyscallConn()
	if err == nil {
		_ = raw.Control(func(from uintptr) { fd, err = unix.FcntlInt(from, unix.F_DUPFD, 3) }) // only the loop closes c
	}
	d.err = errors.Join(d.err, err)
	if err == nil {
		d.fds = append(d.fds, fd)
	}
	return fd
}

func (d *descriptors) close() {
	for _, fd := range d.fds {
		_ = unix.Close(fd) // a duplicate
	}
}

// inheritedState returns the state from before an exec, or nil.
func inheritedState() (*savedState, *Config, error) {
	f := reexec.State()
	if f == nil {
		return nil, nil, nil
	}
	defer f.Close() //nolint:errcheck // only read from
	return readState(io.NewSectionReader(f, 0, math.MaxInt64))
}

// restore continues where the previous program has stopped. Each daemon counts as started with the configuration that
// this release generates, which may differ from its own. The upgrade restarts them one at a time.
func (s *supervisor) restore(saved *savedState) {
	s.locked = reexec.Inherit(saved.Lock)
	s.removedID = saved.RemovedID
	s.reported = saved.Reported
	s.applied = s.version
	if saved.Status != 0 {
		f := reexec.Inherit(saved.Status)
		if l, err := net.FileListener(f); err == nil { // otherwise a new socket is created
			s.socket.listener.Store(l.(*net.UnixListener))
		}
		_ = f.Close() // the listener has a duplicate
	}
	for _, sp := range saved.Processes {
		d := sp.Status
		p := &process{
			spec:  &spec{name: d.GetName(), role: d.GetRole(), ports: []Port{{Address: d.GetAddress()}}}, // if this release has no such daemon
			state: d.GetState(), reason: d.GetError(), since: time.UnixMilli(d.GetSinceUnixMs()), restarts: d.GetRestarts(), handover: d.GetHandover(),
			exited: sp.Exited, awaited: sp.Awaited, build: sp.Build, admin: sp.Admin, started: sp.Started, stopping: sp.Stopping,
		}
		if i := slices.IndexFunc(s.specs, func(w *spec) bool { return w.name == d.GetName() }); i >= 0 {
			p.spec = s.specs[i]
		}
		s.processes = append(s.processes, p)
		if sp.PID != 0 {
			p.running, _ = os.FindProcess(sp.PID) // it has no errors on Linux
			p.output = &output{name: p.spec.name, pipe: reexec.Inherit(sp.Pipe), log: s.logs.of(p.spec.name), lines: sp.Output}
			s.watch(p)
		}
	}
	for _, so := range saved.Orders {
		o := &order{status: so.Status, upgrade: so.Upgrade, restartGateway: so.RestartGateway}
		s.orders = append(s.orders, o)
		if o.running() {
			s.begin(o, s.upgrade)
		}
	}
	s.log.Info("took over from the previous program", zap.String("version", ownBuild().Version))
}
