package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"syscall"
	"time"
)

// handoverMax bounds one handover, including the check of the new binary.
const handoverMax = time.Minute

// Gateway is a gateway process.
type Gateway struct {
	PID int
	// Admin is its admin address, host:port.
	Admin string
}

// Handover is the outcome of a gateway's last handover.
type Handover struct {
	// Version is that of the running build.
	Version  string
	Attempts int
	// State is none, running, done or refused.
	State, Reason string
	PauseMs       int `json:"pause_ms"`
	Sessions      int
	Dropped       int `json:"dropped_sessions"`
}

// Gateway finds the process of a role such as gateway-1.
func (c *Cluster) Gateway(ctx context.Context, role string) (Gateway, error) {
	out, err := c.Admin(ctx, "gateway", "list", "-o", "json")
	if err != nil {
		return Gateway{}, err
	}
	var all []struct {
		Name  string
		Admin string `json:"admin_address"`
	}
	if err := json.Unmarshal(out, &all); err != nil {
		return Gateway{}, err
	}
	for _, g := range all {
		if g.Name == role {
			pid, err := c.PID(role)
			return Gateway{PID: pid, Admin: g.Admin}, err
		}
	}
	return Gateway{}, fmt.Errorf("%s is not in the list of gateways: %s", role, out)
}

// Read returns a page of the admin address.
func (g Gateway) Read(ctx context.Context, path string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+g.Admin+path, nil)
	if err != nil {
		return nil, err
	}
	req.Close = true
	r, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer func() { _ = r.Body.Close() }()
	if r.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s", req.URL, r.Status)
	}
	return io.ReadAll(r.Body)
}

// awaitHandover waits until the gateway has made the given number of attempts, and none is running.
func (g Gateway) awaitHandover(ctx context.Context, attempts int) (Handover, error) {
	ctx, cancel := context.WithTimeout(ctx, handoverMax)
	defer cancel()
	for ; ; time.Sleep(20 * time.Millisecond) {
		var h Handover
		text, err := g.Read(ctx, "/handover") // the exec resets this connection
		if err == nil {
			err = json.Unmarshal(text, &h)
		}
		switch {
		case err == nil && h.Attempts >= attempts && h.State != "running":
			return h, nil
		case g.exited():
			return h, fmt.Errorf("the gateway with the PID %d has exited", g.PID)
		case ctx.Err() != nil:
			return h, fmt.Errorf("waiting for handover %d: %w (last: %+v, %w)", attempts, ctx.Err(), h, err)
		}
	}
}

// exited reports whether the gateway's process has ended. It checks twice, because an exec by another thread briefly
// makes the main thread a zombie. A call of Running that spans the replacement of that thread can return false.
func (g Gateway) exited() bool {
	if Running(g.PID) {
		return false
	}
	return !Running(g.PID)
}

// StartHandover sends SIGHUP. wait returns the outcome, which may be a refusal.
func (g Gateway) StartHandover(ctx context.Context) (wait func() (Handover, error), err error) {
	before, err := g.awaitHandover(ctx, 0)
	if err != nil {
		return nil, err
	}
	return func() (Handover, error) { return g.awaitHandover(ctx, before.Attempts+1) }, syscall.Kill(g.PID, syscall.SIGHUP)
}

// HandOver hands the gateway over to its installed binary. A refusal or a dropped session is an error.
func (g Gateway) HandOver(ctx context.Context) (Handover, error) {
	wait, err := g.StartHandover(ctx)
	if err != nil {
		return Handover{}, err
	}
	h, err := wait()
	if err == nil && (h.State != "done" || h.Dropped > 0) {
		err = fmt.Errorf("handover: %+v", h)
	}
	return h, err
}
