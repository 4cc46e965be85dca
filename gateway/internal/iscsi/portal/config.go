package portal

import (
	"fmt"
	"net"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/bufferpool"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/login"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/session"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/target"
)

// Config is the configuration of a Portal.
type Config struct {
	// Addresses are the HOST:PORT addresses to listen on. An empty HOST means all interfaces, and PORT 0 any free port.
	Addresses []string
	// Port is the target port of all addresses.
	Port target.Port
	// Login holds the parameters that a login negotiates. CommandWindow is ignored: a login promises
	// session.WindowMin, and the session opens its window with the first response.
	Login login.Config

	// Window is the number of commands that a session may have outstanding.
	Window int
	// Sessions is the number of sessions for which memory is guaranteed. They take at most 3/8 of MemoryMax.
	Sessions int
	// MemoryMax bounds the data of all sessions in memory, in bytes. Three quarters of MemoryMax may be reserved
	// for unsolicited data. SessionMemoryMax bounds the other data of one session.
	MemoryMax, SessionMemoryMax int64

	// ConnsMax bounds all connections, and ConnsPerAddressMax the connections of one IP address. LoginsMax and
	// LoginsPerAddressMax bound the connections that have not finished their login.
	ConnsMax, ConnsPerAddressMax, LoginsMax, LoginsPerAddressMax int
	// Backoff delays initiators that repeatedly fail to authenticate.
	Backoff login.BackoffConfig

	// AnnounceLUNs sends an Async Message to an initiator as soon as its set of LUNs changes. Linux then rescans its
	// host. Other initiators ignore the message and get the unit attention.
	AnnounceLUNs bool

	// LoginTimeout bounds the login phase of a connection.
	LoginTimeout time.Duration
	// PingInterval is the idle time after which a connection is pinged; 0 turns pings off. PingTimeout is the time
	// allowed for the reply. It exceeds a minute because hosts get paused and programs sleep for that long, and a lost
	// session loses its unit attentions.
	PingInterval, PingTimeout time.Duration
	// SendTimeout limits one write to a connection. The peer must accept all its bytes within this time.
	SendTimeout time.Duration
	// FinishTimeout bounds the wait for commands in flight when the portal is drained.
	FinishTimeout time.Duration
	// FenceTimeout bounds the wait for the fences of aborted writes. A session without a connection waits that
	// long, and so does the login of a connection that replaces another.
	FenceTimeout time.Duration
	// ReplaceTimeout limits the wait for an old session to end when its initiator logs in again. It is longer than
	// FenceTimeout.
	ReplaceTimeout time.Duration
}

// Default returns a configuration that suits all common initiators.
func Default() Config {
	l := login.DefaultConfig()
	l.FirstBurstLength = 64 << 10 // reserved for each command of the window
	l.MaxConnections = 4
	l.TaskReporting = []login.TaskReporting{
		login.TaskReportingRFC3720, login.TaskReportingResponseFence, login.TaskReportingFastAbort,
	}
	l.CommandWindow = session.WindowMin
	return Config{
		Addresses:           []string{"127.0.0.1:3260"},
		Port:                target.Port{Group: 1, RelativeID: 1},
		Login:               l,
		Window:              128,
		Sessions:            2048,
		MemoryMax:           1 << 30,
		SessionMemoryMax:    128 << 20,
		ConnsMax:            4096,
		ConnsPerAddressMax:  1024,
		LoginsMax:           1024,
		LoginsPerAddressMax: 512,
		Backoff:             login.DefaultBackoff(),
		AnnounceLUNs:        true,
		LoginTimeout:        15 * time.Second,
		PingInterval:        5 * time.Second,
		PingTimeout:         90 * time.Second,
		SendTimeout:         30 * time.Second,
		FinishTimeout:       3 * time.Second,
		FenceTimeout:        session.FenceTicks * keepTick,
		ReplaceTimeout:      session.FenceTicks*keepTick + 2*time.Second,
	}
}

// Validate returns an error for the first invalid value.
func (c *Config) Validate() error {
	if len(c.Addresses) == 0 {
		return fmt.Errorf("portal: no address to listen on")
	}
	for _, a := range c.Addresses {
		if _, _, err := net.SplitHostPort(a); err != nil {
			return fmt.Errorf("portal: %q is not HOST:PORT: %w", a, err)
		}
	}
	if err := c.Login.Validate(); err != nil {
		return err
	}
	if err := c.Backoff.Validate(); err != nil {
		return err
	}
	for _, f := range []struct {
		name      string
		v, lo, hi int64
	}{
		{"Port.Group", int64(c.Port.Group), 1, 1<<16 - 1},
		{"Port.RelativeID", int64(c.Port.RelativeID), 1, 1<<16 - 1},
		{"Window", int64(c.Window), session.WindowMin, session.WindowMax},
		{"Sessions", int64(c.Sessions), 0, 1 << 16},
		{"Login.MaxConnections", int64(c.Login.MaxConnections), 1, session.ConnMax},
		{"Login.ErrorRecoveryLevel", int64(c.Login.ErrorRecoveryLevel), 0, 0},
		{"MemoryMax", c.MemoryMax, 4 * bufferpool.SizeMax, 1 << 50},
		{"SessionMemoryMax", c.SessionMemoryMax, bufferpool.SizeMax, c.MemoryMax},
		{"ConnsMax", int64(c.ConnsMax), 1, 1 << 16},
		{"ConnsPerAddressMax", int64(c.ConnsPerAddressMax), 1, 1 << 16},
		{"LoginsMax", int64(c.LoginsMax), 1, 1 << 16},
		{"LoginsPerAddressMax", int64(c.LoginsPerAddressMax), 1, 1 << 16},
		{"LoginTimeout", int64(c.LoginTimeout), int64(time.Millisecond), int64(time.Hour)},
		{"PingInterval", int64(c.PingInterval), 0, int64(time.Hour)},
		{"PingTimeout", int64(c.PingTimeout), int64(time.Millisecond), int64(time.Hour)},
		{"SendTimeout", int64(c.SendTimeout), int64(time.Millisecond), int64(time.Hour)},
		{"FinishTimeout", int64(c.FinishTimeout), 0, int64(time.Hour)},
		{"FenceTimeout", int64(c.FenceTimeout), int64(time.Millisecond), int64(c.ReplaceTimeout)},
		{"ReplaceTimeout", int64(c.ReplaceTimeout), int64(time.Millisecond), int64(time.Hour)},
	} {
		if f.v < f.lo || f.v > f.hi {
			return fmt.Errorf("portal: %s is %d, must be %d to %d", f.name, f.v, f.lo, f.hi)
		}
	}
	return nil
}
