package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"syscall"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

// InstalledBinaryEnv names the environment variable with the path of the binary that a gateway hands over to. The
// default is the path by which the gateway was started.
const InstalledBinaryEnv = "ASHLAR_INSTALLED_BINARY"

// The states of a gateway's last handover. After HandoverRefused, the previous build is still serving.
const (
	HandoverNone    = "none"
	HandoverRunning = "running"
	HandoverDone    = "done"
	HandoverRefused = "refused"
)

// HandoverStatus is the response to GET /handover at a gateway's admin address.
type HandoverStatus struct {
	// Version is the running build.
	Version string `json:"version"`
	// Attempts counts the handovers that were started under this PID. The other fields describe the last one.
	Attempts int    `json:"attempts"`
	State    string `json:"state"`
	// Reason says why it was refused.
	Reason string `json:"reason,omitempty"`
	// From is the build that was running before it.
	From string `json:"from,omitempty"`
	// PauseMs is the time for which no command was started, in milliseconds.
	PauseMs int64 `json:"pause_ms"`
	// Sessions were kept. DroppedSessions were closed, so their hosts have to log in again.
	Sessions        int `json:"sessions"`
	DroppedSessions int `json:"dropped_sessions"`
}

// ErrNoHandover means that a gateway cannot be handed over, and that SIGHUP would end it.
var ErrNoHandover = errors.New("this gateway's release has no handover: restart it instead")

const (
	// statusTimeout limits one request for the status, and statusEvery separates two.
	statusTimeout, statusEvery = 2 * time.Second, 50 * time.Millisecond
	// outcomeTimeout limits the wait for the outcome of a handover.
	outcomeTimeout = 45 * time.Second
)

// ReadHandover returns the status of the gateway with the given admin address.
func ReadHandover(ctx context.Context, admin string) (s HandoverStatus, err error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	resp, err := GetAdmin(ctx, admin, "/handover")
	if err != nil {
		return s, err
	}
	defer resp.Body.Close() //nolint:errcheck // only read from
	switch resp.StatusCode {
	case http.StatusOK:
		err = json.NewDecoder(io.LimitReader(resp.Body, 1<<16)).Decode(&s)
		return s, err
	case http.StatusNotFound:
		return s, ErrNoHandover
	}
	return s, fmt.Errorf("GET /handover at %s: %s", admin, resp.Status)
}

// HandOver makes the gateway with the given PID and admin address hand over to its installed binary, and waits for the
// outcome. A refusal is an error. It sends no signal to a gateway that has no handover (ErrNoHandover).
func HandOver(ctx context.Context, pid int, admin string) (HandoverStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, outcomeTimeout)
	defer cancel()
	before, err := awaitHandover(ctx, pid, admin, 0)
	if err != nil {
		return before, err
	}
	if err := syscall.Kill(pid, syscall.SIGHUP); err != nil {
		return before, fmt.Errorf("cannot signal the gateway: %w", err)
	}
	s, err := awaitHandover(ctx, pid, admin, before.Attempts+1)
	if err == nil && s.State != HandoverDone {
		err = fmt.Errorf("the gateway refused the handover, and keeps running %s: %s", s.Version, s.Reason)
	}
	return s, err
}

// awaitHandover waits until a gateway has finished the given number of attempts, and is not in another one.
func awaitHandover(ctx context.Context, pid int, admin string, attempts int) (HandoverStatus, error) {
	for {
		s, err := ReadHandover(ctx, admin)
		switch {
		case errors.Is(syscall.Kill(pid, 0), syscall.ESRCH):
			return s, errors.New("the gateway has exited: see its log")
		case errors.Is(err, ErrNoHandover), err == nil && s.Attempts >= attempts && s.State != HandoverRunning:
			return s, err
		}
		if wait.Sleep(ctx, statusEvery) != nil {
			return s, fmt.Errorf("the gateway did not report the outcome of a handover: see its log: %w", errors.Join(ctx.Err(), err))
		}
	}
}
