package testcluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
)

const (
	// commandMax is the timeout of a SCSI command, as in Linux.
	commandMax = 30 * time.Second
	// transferMax limits the data of one command, in bytes.
	transferMax = 1 << 20
	// retryPause is the pause between two attempts of a command.
	retryPause = 500 * time.Millisecond
)

// Host is an iSCSI host with one volume, and a path through each gateway. It uses one path until that fails. Only one
// goroutine may use it at a time.
type Host struct {
	// Config names the target. Its Portal is the path in use.
	Config initiator.Config
	// Patience is how long a command is retried after lost connections, timeouts and temporary errors.
	Patience time.Duration

	cluster  *Cluster
	session  *initiator.Session // nil while there is no login
	path     int
	blockLen int
}

// CreateVolume creates a volume with the default settings.
func (c *Cluster) CreateVolume(name string, size int64) *metav1.Volume {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), callMax)
	defer cancel()
	v, err := c.Admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: name, Size: uint64(size)})
	c.check(err)
	return v
}

// Attach binds a volume to the host host-1 without CHAP, and returns that host.
func (c *Cluster) Attach(volume string) *Host {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), callMax)
	defer cancel()
	bound, err := c.Admin.BindVolume(ctx, &metav1.BindVolumeRequest{
		Volume: volume, Host: "host-1", Initiator: "iqn.2026-01.example.test:host-1", Credentials: &metav1.BindingCredentials{},
	})
	c.check(err)
	return c.NewHost(initiator.Config{Target: bound.GetBinding().GetTarget(), Name: bound.GetBinding().GetInitiator()})
}

// NewHost returns a host for a logical unit that it may use. It logs in with its first command.
func (c *Cluster) NewHost(cfg initiator.Config) *Host {
	h := &Host{Config: cfg, Patience: 2 * time.Minute, cluster: c}
	c.t.Cleanup(h.Close)
	return h
}

// Use logs out, and makes the next command try the given gateway first.
func (h *Host) Use(g *Gateway) {
	h.Logout()
	for n, other := range h.cluster.Gateways {
		if other == g {
			h.path = n
		}
	}
}

// Logout ends the session, if there is one.
func (h *Host) Logout() {
	if h.session == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), commandMax)
	defer cancel()
	h.session.Logout(ctx)
	h.Close()
}

// Close drops the connection without a logout. The next command logs in again.
func (h *Host) Close() {
	if h.session != nil {
		h.session.Close()
		h.session = nil
	}
}

// Do runs a command, and retries it until Patience is over. It returns at once if the target's response is final.
func (h *Host) Do(command func(context.Context, *initiator.Session) error) error {
	return h.DoContext(context.Background(), command)
}

// DoContext is like Do, but also gives up when ctx is done.
func (h *Host) DoContext(ctx context.Context, command func(context.Context, *initiator.Session) error) error {
	for began := time.Now(); ; time.Sleep(retryPause) {
		err := h.attempt(ctx, command)
		if err == nil || isFinal(err) {
			return err
		}
		if !hasResponse(err) || isPathUnavailable(err) {
			h.Close()
			h.path++
		}
		if time.Since(began) >= h.Patience || ctx.Err() != nil {
			return fmt.Errorf("no success within %v: %w", h.Patience, err)
		}
	}
}

func hasResponse(err error) bool { return errors.As(err, new(*initiator.StatusError)) }

// isFinal reports whether a command has failed with a response after which a host does not retry it.
func isFinal(err error) bool {
	return hasResponse(err) && !initiator.Retryable(err) && !initiator.Aborted(err)
}

// isPathUnavailable reports whether a gateway has sent the host to another one, with TARGET PORT IN UNAVAILABLE STATE.
func isPathUnavailable(err error) bool {
	status, ok := errors.AsType[*initiator.StatusError](err)
	return ok && status.Key == 0x02 && status.ASC == 0x04 && status.ASCQ == 0x0C
}

func (h *Host) attempt(ctx context.Context, command func(context.Context, *initiator.Session) error) error {
	ctx, cancel := context.WithTimeout(ctx, commandMax)
	defer cancel()
	if h.session == nil {
		if err := h.login(ctx); err != nil {
			return err
		}
	}
	return command(ctx, h.session)
}

func (h *Host) login(ctx context.Context) error {
	gateways := h.cluster.Gateways
	h.Config.Portal = gateways[h.path%len(gateways)].Address
	session, err := initiator.Dial(ctx, h.Config)
	if err != nil {
		return err
	}
	err = session.Ready(ctx)
	if err == nil {
		_, h.blockLen, err = session.Capacity(ctx)
	}
	if err != nil {
		session.Close()
		return err
	}
	h.session = session
	return nil
}

// WriteAt writes whole logical blocks.
func (h *Host) WriteAt(data []byte, offset int64) (int, error) {
	return h.transfer((*initiator.Session).Write, data, offset)
}

// ReadAt reads whole logical blocks.
func (h *Host) ReadAt(data []byte, offset int64) (int, error) {
	return h.transfer((*initiator.Session).Read, data, offset)
}

func (h *Host) transfer(move func(*initiator.Session, context.Context, uint64, int, []byte) error, data []byte, offset int64) (int, error) {
	for done := 0; done < len(data); done += transferMax {
		part := data[done:min(done+transferMax, len(data))]
		err := h.Do(func(ctx context.Context, s *initiator.Session) error {
			return move(s, ctx, uint64(offset+int64(done))/uint64(h.blockLen), h.blockLen, part)
		})
		if err != nil {
			return done, err
		}
	}
	return len(data), nil
}

// Unmap deallocates whole logical blocks.
func (h *Host) Unmap(offset, length int64) error {
	return h.Do(func(ctx context.Context, s *initiator.Session) error {
		return s.Unmap(ctx, uint64(offset)/uint64(h.blockLen), uint32(length/int64(h.blockLen)))
	})
}
