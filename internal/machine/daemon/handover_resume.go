package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/signal"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/gateway"
)

// inheritanceEnv names the environment variable that holds an inheritance, as JSON.
const inheritanceEnv = "ASHLAR_HANDOVER"

// processName is the file with the name that ps shows. An exec of a descriptor changes it.
const processName = "/proc/self/comm"

// inheritance is what a process passes to its successor besides the gateway's state. It has no secrets. Every release
// must be able to read it in order to go back to its predecessor, so fields may only be added.
type inheritance struct {
	// PID is that of both processes, and Name the content of processName.
	PID  int    `json:"pid"`
	Name string `json:"name"`
	// State, Previous and Admin are the descriptors of the gateway's state, of the predecessor's binary, and of the admin
	// listener. Admin is -1 without one.
	State    int `json:"state"`
	Previous int `json:"previous"`
	Admin    int `json:"admin"`
	// Fixed is the result of GatewayConfig.fixed. Config is the predecessor's configuration, which only it reads.
	Fixed  map[string]string `json:"fixed"`
	Config json.RawMessage   `json:"config"`
	// Paused is the value of monotonic when the pause began. Dropped counts the sessions that the predecessor closed.
	Paused  time.Duration   `json:"paused"`
	Dropped int             `json:"dropped"`
	History handoverHistory `json:"history"`
	// Failure is set if the successor has returned to the predecessor, and says why.
	Failure string `json:"failure,omitempty"`
}

func (in *inheritance) descriptors() []int {
	return slices.DeleteFunc([]int{in.State, in.Previous, in.Admin}, func(fd int) bool { return fd < 0 })
}

func (in *inheritance) close() {
	for _, fd := range in.descriptors() {
		_ = unix.Close(fd)
	}
}

// newInheritance returns the inheritance for a frozen gateway. The caller must close it.
func (h *handover) newInheritance(frozen *gateway.Handover) (*inheritance, error) {
	name, _ := os.ReadFile(processName) // only for display
	in := &inheritance{
		PID: os.Getpid(), Name: strings.TrimSpace(string(name)), State: -1, Previous: -1, Admin: -1, Fixed: h.cfg.fixed(),
		Paused: monotonic() - time.Since(frozen.Since), Dropped: frozen.Dropped, History: h.history(),
	}
	var errs [4]error
	in.Config, errs[0] = json.Marshal(h.cfg)
	in.State, errs[1] = writeState(frozen.State)
	in.Previous, errs[2] = unix.Open(runningBinary, unix.O_PATH|unix.O_CLOEXEC, 0)
	if h.admin != nil {
		in.Admin, errs[3] = duplicateListener(h.admin.(*net.TCPListener))
	}
	if err := errors.Join(errs[:]...); err != nil {
		in.close()
		return nil, fmt.Errorf("cannot save the state: %w", err)
	}
	return in, nil
}

// writeState returns the descriptor of a file in memory, or -1. The state has secrets, so it never gets a path.
func writeState(state []byte) (int, error) {
	fd, err := unix.MemfdCreate("ashlar-handover", unix.MFD_CLOEXEC)
	if err != nil {
		return -1, os.NewSyscallError("memfd_create", err)
	}
	err = unix.Fchmod(fd, 0o600)
	for err == nil && len(state) > 0 {
		var n int
		n, err = unix.Write(fd, state)
		state = state[max(n, 0):]
	}
	return fd, err
}

func duplicateListener(l *net.TCPListener) (dup int, err error) {
	raw, err := l.SyscallConn()
	if err != nil {
		return -1, err
	}
	if err := raw.Control(func(fd uintptr) { dup, err = unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, 0) }); err != nil {
		return -1, err
	}
	return dup, err
}

// openDuplicate returns a file for a duplicate of fd, so that fd stays open for a return to the predecessor.
func openDuplicate(fd int, name string) (*os.File, error) {
	dup, err := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("cannot take over the %s: %w", name, err)
	}
	return os.NewFile(uintptr(dup), name), nil
}

// readInheritance returns what the predecessor has passed on, or nil if there is none.
func readInheritance() (*inheritance, error) {
	text, ok := os.LookupEnv(inheritanceEnv)
	if !ok {
		return nil, nil //nolint:nilnil // an ordinary start
	}
	in := &inheritance{}
	if json.Unmarshal([]byte(text), in) != nil || in.PID != os.Getpid() {
		return nil, fmt.Errorf("environment variable %s is not from a handover of this process: unset it", inheritanceEnv)
	}
	_ = os.WriteFile(processName, []byte(in.Name), 0) // only for display
	return in, os.Unsetenv(inheritanceEnv)
}

// previousConfig returns the configuration from before a handover that has returned to this binary, and otherwise nil.
// The file may be the reason for the return.
func (h *handover) previousConfig() Config {
	cfg := &GatewayConfig{}
	if h == nil || h.inherited == nil || h.inherited.Failure == "" || json.Unmarshal(h.inherited.Config, cfg) != nil {
		return nil
	}
	return cfg
}

// resume takes over the predecessor's admin listener and gateway. After an error the inheritance is intact.
func (h *handover) resume() error {
	in := h.inherited
	if err := checkFixed(in.Fixed, h.cfg.fixed()); err != nil {
		return err
	}
	state, err := readState(in.State)
	if err != nil {
		return err
	}
	if in.Admin >= 0 {
		f, err := openDuplicate(in.Admin, "admin listener")
		if err != nil {
			return err
		}
		defer f.Close() //nolint:errcheck // the listener has a duplicate
		if h.admin, err = net.FileListener(f); err != nil {
			return err
		}
	}
	sessions, err := h.gateway.Resume(state)
	if err != nil {
		return err
	}
	h.inherited = nil
	h.mu.history = in.History
	in.close()
	outcome := HandoverStatus{State: HandoverDone, PauseMs: (monotonic() - in.Paused).Milliseconds(), Sessions: sessions, DroppedSessions: in.Dropped}
	if in.Failure != "" {
		outcome.State = HandoverRefused
		outcome.Reason = in.Failure
	}
	signal.Notify(h.hangups, unix.SIGHUP) // before the outcome is logged, which may prompt the next one
	h.finish(outcome)
	return nil
}

func readState(fd int) ([]byte, error) {
	f, err := openDuplicate(fd, "state")
	if err != nil {
		return nil, err
	}
	defer f.Close() //nolint:errcheck // only read from
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	state := make([]byte, info.Size())
	_, err = io.ReadFull(io.NewSectionReader(f, 0, info.Size()), state)
	return state, err
}

// guard calls run. If that fails or panics before the gateway has resumed, it executes the predecessor's binary, which
// resumes the same state.
func (h *handover) guard(ctx context.Context, run func() error) (err error) {
	defer func() {
		in := h.inherited
		if in == nil || in.Failure != "" {
			return
		}
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v", p)
		}
		in.Failure = reasonOf(fmt.Errorf("version %s could not take over: %w", Version, err))
		err = fmt.Errorf("%w; cannot return to the previous binary: %w", err, h.exec(ctx, in.Previous, in, nil)) // the sockets have no FD_CLOEXEC
	}()
	return run()
}
