package daemon

import (
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"time"
)

// ChildCommand returns the command that runs a daemon with the given environment.
func ChildCommand(binary string, env []string, args ...string) *exec.Cmd {
	cmd := exec.Command(binary, args...) //nolint:noctx // the caller stops daemons in order, with signals
	// A worker returns freed memory, to stay within its limit.
	if len(args) > 0 && args[0] == Worker.Name {
		cmd.Env = append([]string{}, env...)
		return cmd
	}
	// Setting GODEBUG here saves the daemon from re-executing itself (KeepFreedMemory), after which the kernel
	// would no longer terminate it with its parent.
	cmd.Env = append(env[:len(env):len(env)], "GODEBUG="+KeepFreedGODEBUG(os.Getenv("GODEBUG")))
	return cmd
}

// Parent is the thread that starts all children. The kernel signals a child when the thread that started it exits, so the
// thread lives until Close.
type Parent struct{ calls chan func() }

// NewParent starts the thread.
func NewParent() *Parent {
	p := &Parent{calls: make(chan func())}
	go func() {
		runtime.LockOSThread()
		for f := range p.calls {
			f()
		}
	}()
	return p
}

// AttachChild makes the child of cmd get the signal orphaned when the thread that starts it exits. It has its own process group,
// so that Ctrl-C reaches only this process, which stops the daemons in order.
func AttachChild(cmd *exec.Cmd, orphaned syscall.Signal) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: orphaned, Setpgid: true}
}

// Start attaches cmd, and calls start, which must start cmd, on the thread.
func (p *Parent) Start(cmd *exec.Cmd, orphaned syscall.Signal, start func() error) error {
	AttachChild(cmd, orphaned)
	result := make(chan error)
	p.calls <- func() { result <- start() }
	return <-result
}

// Close ends the thread.
func (p *Parent) Close() { close(p.calls) }

// Terminate asks a process to stop. It is not an error if the process has exited.
func Terminate(p *os.Process) error {
	if err := p.Signal(syscall.SIGTERM); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	_ = p.Signal(syscall.SIGCONT) // a suspended process acts on SIGTERM only after this
	return nil
}

// probeTimeout is the timeout of one readiness probe.
const probeTimeout = time.Second

// GetAdmin requests a path at a daemon's admin address. The caller closes the body of the response.
func GetAdmin(ctx context.Context, admin, path string) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+strings.ReplaceAll(admin, "%", "%25")+path, http.NoBody)
	if err != nil {
		return nil, err
	}
	direct := &http.Transport{DisableKeepAlives: true} // ignores HTTP_PROXY
	return direct.RoundTrip(req)
}

// ProbeReady probes /readyz at a daemon's admin address. It reports whether the daemon responded and, if it is not ready, why.
func ProbeReady(ctx context.Context, admin string) (responds bool, why error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	resp, err := GetAdmin(ctx, admin, "/readyz")
	if err != nil {
		return false, err
	}
	defer resp.Body.Close() //nolint:errcheck // only read from
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<10))
	if resp.StatusCode != http.StatusOK {
		return true, errors.New(strings.TrimSpace(string(text)))
	}
	return true, nil
}
