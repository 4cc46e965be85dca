package machine

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"net"
	"os"
	"time"

	"golang.org/x/sys/unix"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// SupervisorName is the name of the supervisor among the daemons.
const SupervisorName = "supervisor"

// State is the state of a machine's supervisor.
type State struct {
	Running bool `json:"running"`
	PID     int  `json:"pid"`
	// Applied is the Version of the configuration in use. It changes when the daemons of the previous one have stopped.
	Applied string `json:"applied"`
	// ConfigError says why the file is not used, or is empty.
	ConfigError string `json:"config_error"`
	// MayBeCopy means that the supervisor waits for the machine's address, or has seen its original. Nothing may speak for the machine.
	MayBeCopy bool `json:"may_be_copy"`
	// Removed means that the machine was removed from the cluster.
	Removed bool                   `json:"removed"`
	Daemons []*metav1.DaemonStatus `json:"daemons"`
	// Version is that of the supervisor. It is empty if that is too old to take requests.
	Version string `json:"version"`
	// Installed is nil until the supervisor has examined the file.
	Installed *metav1.InstalledBinary `json:"installed"`
	// Orders are the last ones, oldest first.
	Orders []*metav1.OrderStatus `json:"orders"`
}

// Order returns the order with the given id, or nil.
func (s *State) Order(id string) *metav1.OrderStatus {
	for _, o := range s.Orders {
		if o.GetId() == id {
			return o
		}
	}
	return nil
}

// removedMessage explains why a removed machine runs no daemons.
const removedMessage = "this machine was removed from the cluster, so its daemons stay stopped. " +
	"To add it again, run ashlar machine token on another machine, and then the command that it prints here"

// Daemon returns the daemon with the given name, or nil.
func (s *State) Daemon(name string) *metav1.DaemonStatus {
	for _, d := range s.Daemons {
		if d.GetName() == name {
			return d
		}
	}
	return nil
}

// Ready returns nil if all daemons are running. Otherwise it describes the first one that has failed, or else the first
// one that is starting.
func (s *State) Ready() error {
	switch {
	case !s.Running:
		return errors.New("ashlar machine run is not running")
	case s.Removed:
		return errors.New(removedMessage)
	case s.ConfigError != "":
		return errors.New(s.ConfigError)
	}
	var starting error
	for _, d := range s.Daemons {
		switch d.GetState() {
		case apistate.ProcessFailed:
			return fmt.Errorf("%s has failed: %s", d.GetName(), d.GetError())
		case apistate.ProcessStopped:
			return fmt.Errorf("%s is stopped for a shutdown of the cluster: to start it, run systemctl restart ashlar", d.GetName())
		case apistate.ProcessStarting:
			starting = cmp.Or(starting, fmt.Errorf("%s is starting: %s", d.GetName(), cmp.Or(d.GetError(), "it is not ready yet")))
		}
	}
	return starting
}

// statusMax bounds the time of an exchange on the status socket, and responseMax its bytes.
const (
	statusMax   = 10 * time.Second
	responseMax = 16 << 20
)

// Status asks the supervisor of a configuration for its state. It is not an error if none is running.
func Status(c *Config) (*State, error) { return exchange(c, nil) }

// exchange reads the state from the socket. If a supervisor is running, it then calls more, unless that is nil.
func exchange(c *Config, more func(*State, net.Conn, *json.Decoder) error) (*State, error) {
	var conn net.Conn
	err := atSocket(c, func(path string) (err error) {
		conn, err = (&net.Dialer{Timeout: statusMax}).Dial("unix", path)
		return err
	})
	switch {
	case errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ECONNREFUSED):
		return &State{}, nil
	case errors.Is(err, fs.ErrPermission):
		return nil, fmt.Errorf("no permission for %s: run the command as root", c.runFile("status"))
	case err != nil:
		return nil, fmt.Errorf("connect to %s: %w", c.runFile("status"), err)
	}
	defer conn.Close()                              //nolint:errcheck // only read from
	_ = conn.SetDeadline(time.Now().Add(statusMax)) // Decode reports any error again
	s := &State{}
	in := json.NewDecoder(io.LimitReader(conn, responseMax))
	switch err := in.Decode(s); {
	case errors.Is(err, io.EOF) || errors.Is(err, unix.ECONNRESET): // it has just exited
		return &State{}, nil
	case err != nil:
		return nil, fmt.Errorf("ashlar machine run does not respond (%w): restart it", err)
	}
	s.PID = int(peerOf(conn.(*net.UnixConn)).Pid) // root sends signals to it, so it must not come from the response
	if more != nil {
		return s, more(s, conn, in)
	}
	return s, nil
}

// peerOf returns the process at the other end. Its PID is 0 if it is not visible.
func peerOf(conn *net.UnixConn) *unix.Ucred {
	peer := &unix.Ucred{Uid: math.MaxUint32}
	if raw, err := conn.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { // peer stays unknown
			if p, err := unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED); err == nil {
				peer = p
			}
		})
	}
	return peer
}

// HasRun reports whether a supervisor has started since the last ForgetRun. Its socket outlasts it.
func (c *Config) HasRun() bool {
	_, err := os.Lstat(c.runFile("status"))
	return !errors.Is(err, fs.ErrNotExist)
}

// ForgetRun durably removes the socket of a supervisor that has stopped. It follows no link out of c.Dir.
func (c *Config) ForgetRun() error {
	if !c.HasRun() {
		return nil
	}
	root, err := os.OpenRoot(c.Dir)
	if err != nil {
		return err
	}
	return errors.Join(root.Remove("run/status"), root.Close(), atomicfile.SyncDir(c.runFile("")))
}

// atSocket calls f with a path to the status socket. The path leads through a file descriptor, because it is limited to 107
// bytes.
func atSocket(c *Config, f func(path string) error) error {
	dir, err := os.Open(c.runFile(""))
	if err != nil {
		return err
	}
	defer dir.Close() //nolint:errcheck // only read from
	return f(fmt.Sprintf("/proc/self/fd/%d/status", dir.Fd()))
}

// lock excludes other supervisors until the result is closed. It locks the directory itself, which needs no space on the disk.
func lock(c *Config) (*os.File, error) {
	if err := makeDir(c.Dir); err != nil {
		return nil, fmt.Errorf("cannot create the directory of the machine (%w): create it for the user of the service", err)
	}
	dir, err := os.Open(c.Dir)
	if err != nil {
		return nil, fmt.Errorf("%w: run the command as the owner of that directory", err)
	}
	if err := unix.Flock(int(dir.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		_ = dir.Close()
		process := ""
		if s, err := Status(c); err == nil && s.Running {
			process = fmt.Sprintf(" as process %d", s.PID)
		}
		return nil, fmt.Errorf("ashlar machine run is already running for %s%s: it applies changes of its file without a restart", c.Dir, process)
	}
	return dir, nil
}
