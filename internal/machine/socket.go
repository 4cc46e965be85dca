package machine

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// statusSocket is the socket for local commands. The supervisor sends its State to each caller. Root and the supervisor's
// user may then send one request.
type statusSocket struct {
	// listener is nil while the disk has no space for it.
	listener atomic.Pointer[net.UnixListener]
	// mu is held from before a caller is accepted until it has the state.
	mu sync.Mutex
}

// request is what a caller may send.
type request struct {
	// Upgrade starts an order with the id Order.
	Upgrade        *metav1.UpgradeOrder `json:"upgrade,omitempty"`
	Order          string               `json:"order,omitempty"`
	RestartGateway bool                 `json:"restart_gateway,omitempty"`
	// Files names a daemon whose files the supervisor responds with.
	Files string `json:"files,omitempty"`
	// Restart names a daemon to start again without delay.
	Restart string `json:"restart,omitempty"`
}

// listen creates the socket, unless it exists. The caller holds the lock of the directory.
func (k *statusSocket) listen(c *Config) error {
	if k.listener.Load() != nil {
		return nil
	}
	if err := makeDir(c.runFile("")); err != nil {
		return err
	}
	return atSocket(c, func(path string) error {
		_ = os.Remove(path) // ListenUnix reports what remains
		l, err := net.ListenUnix("unix", &net.UnixAddr{Name: path, Net: "unix"})
		if err == nil {
			l.SetUnlinkOnClose(false) // the path is no longer valid
			k.listener.Store(l)
		}
		return err
	})
}

// pause makes callers wait until resume is called. A caller whose connection is closed would take the service for stopped.
// It returns nil if there is no socket.
func (k *statusSocket) pause() (l *net.UnixListener, resume func()) {
	l = k.listener.Load()
	if l == nil {
		return nil, nil
	}
	_ = l.SetDeadline(time.Now()) // it is open
	k.mu.Lock()
	return l, func() {
		_ = l.SetDeadline(time.Time{})
		k.mu.Unlock()
	}
}

// serveStatus serves the socket until ctx is done. If the disk has no space for it, it retries.
func (s *supervisor) serveStatus(ctx context.Context, c *Config) {
	for s.socket.listen(c) != nil {
		if wait.Sleep(ctx, time.Second) != nil {
			return
		}
	}
	l := s.socket.listener.Load()
	context.AfterFunc(ctx, func() { _ = l.Close() })
	var wg sync.WaitGroup
	defer wg.Wait()
	for ctx.Err() == nil {
		s.socket.mu.Lock()
		conn, err := l.AcceptUnix()
		if err == nil {
			_ = conn.SetDeadline(time.Now().Add(time.Second))
			_ = json.NewEncoder(conn).Encode(s.published.Load().state) // the caller reports errors
			wg.Go(func() { s.serveRequest(ctx, conn) })
		}
		s.socket.mu.Unlock()
		if err != nil {
			_ = wait.Sleep(ctx, tickEvery)
		}
	}
}

// serveRequest carries out the request of a caller, if it has one, and closes the connection.
func (s *supervisor) serveRequest(ctx context.Context, conn *net.UnixConn) {
	defer conn.Close() //nolint:errcheck // the caller reports errors
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	_ = conn.SetDeadline(time.Now().Add(statusMax))
	var r request
	if uid := peerOf(conn).Uid; uid != 0 && int(uid) != os.Geteuid() || json.NewDecoder(io.LimitReader(conn, format.SmallFileMax)).Decode(&r) != nil {
		return
	}
	if r.Files != "" {
		_ = json.NewEncoder(conn).Encode(s.collect(ctx, r.Files)) // the caller reports errors
	}
	if r.Restart != "" {
		_ = s.call(ctx, func() { s.restart(r.Restart) }) // a supervisor that is stopping starts nothing
	}
	if r.Upgrade != nil {
		o := &metav1.MachineOrder{Id: r.Order, Action: &metav1.MachineOrder_Upgrade{Upgrade: r.Upgrade}}
		_ = s.call(ctx, func() { s.accept(o, r.RestartGateway) }) // the caller sees the order in the state
	}
}

// Restart makes the supervisor of a configuration stop a daemon if it is running, and start it without delay. It does not wait.
func Restart(c *Config, daemon string) error {
	_, err := exchange(c, func(_ *State, conn net.Conn, _ *json.Decoder) error {
		return json.NewEncoder(conn).Encode(request{Restart: daemon})
	})
	return err
}

// Upgrade makes the supervisor of a configuration carry out an upgrade, and returns its outcome. It calls progress with each
// step. The upgrade continues if ctx ends first.
func Upgrade(ctx context.Context, c *Config, to *metav1.UpgradeOrder, restartGateway bool, progress func(step string)) (*metav1.OrderStatus, error) {
	r := request{Upgrade: to, Order: "local-" + rand.Text(), RestartGateway: restartGateway}
	step := ""
	for ctx.Err() == nil {
		s, err := exchange(c, func(s *State, conn net.Conn, _ *json.Decoder) error {
			if s.Version == "" {
				return errors.New("the running service is too old to be upgraded in place: " + restartRemedy)
			}
			if s.Order(r.Order) == nil {
				_ = json.NewEncoder(conn).Encode(r) // repeated until the state has it
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
		switch o := s.Order(r.Order); {
		case !s.Running:
			return nil, errors.New("the service is not running: systemctl start ashlar starts the installed version")
		case o != nil && o.GetState() != apistate.OrderRunning:
			return o, nil
		case o.GetStep() != step && o.GetStep() != "":
			step = o.GetStep()
			progress(step)
		}
		_ = wait.Sleep(ctx, tickEvery/2)
	}
	return nil, ctx.Err()
}
