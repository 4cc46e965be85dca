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
	// Addresses are the HOST:PORT to listen on; HOST may be empty for all, PORT 0 for any.
	Addresses []string
	// Port is the target port of all addresses.
	Port target.Port
	// Login holds the parameters that a login negotiates. CommandWindow is ignored: a login promises
	// session.WindowMin, and the session opens its window with the first response.
	Login login.Config

	// Window is the number of commands that a session may have outstanding.
	Window int
	// Sessions is the number of sessions that always find room in MemoryMax. They take at most 3/8 of it.
	Sessions int
	// MemoryMax bounds the data of all sessions in memory, in bytes. Three quarters of MemoryMax may be reserved
	// for unsolicited data. SessionMemoryMax bounds the other data of one session.
	MemoryMax, SessionMemoryMax int64

	// ConnsMax bounds all connections, and ConnsPerAddressMax the connections of one IP address. LoginsMax and
	// LoginsPerAddressMax bound the connections that have not finished their login.
	ConnsMax, ConnsPerAddressMax, LoginsMax, LoginsPerAddressMax int
	// Backoff holds off initiators that fail to authenticate.
	Backoff login.BackoffConfig

	// AnnounceLUNs sends an Async Message to an initiator as soon as its set of LUNs changes. Linux then rescans
	// its host. Other initiators ignore the message and find the unit attention.
	AnnounceLUNs bool

	// LoginTimeout bounds the login phase of a connection.
	LoginTimeout time.Duration
	// PingInterval is the silence on a connection after which the initiator is pinged; 0 turns pings off.
	// PingTimeout is the time for the answer. It is longer than a minute, because hosts are paused and programs
	// sleep that long, and a lost session loses its unit attentions.
	PingInterval, PingTimeout time.Duration
	// SendTimeout bounds one write to a connection: by then the peer must have taken all of its bytes.
	SendTimeout time.Duration
	// FinishTimeout bounds the wait for commands in flight when the portal is drained.
	FinishTimeout time.Duration
	// FenceTimeout bounds the wait for the fences of aborted writes. A session without a connection waits that
	// long, and so does the login of a connection that replaces another.
	FenceTimeout time.Duration
	// ReplaceTimeout bounds the wait for an old session to end when its initiator logs in again. It is longer than FenceTimeout.
	ReplaceTimeout time.Duration
}

// Default returns a configuration that suits all common initiators.
func Default() Config {
	l := login.DefaultConfig()
	l.FirstBurstLength = 64 << 10 // each command of a window reserves as much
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

// Validate reports the first value that can not be used.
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
