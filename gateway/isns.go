package gateway

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"io"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/isns"

	"github.com/ashlar-storage/ashlar/configs"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

// ISNSConfig configures the registration of targets with an iSNS server (RFC 4171), which hosts use for discovery.
type ISNSConfig struct {
	// Server is the HOST:PORT of the iSNS server. If empty, nothing is registered.
	Server string `yaml:"server"`
	// Entity is the cluster's Entity Identifier, which must be the same on all gateways. If empty, it is derived from
	// the cluster id.
	Entity string `yaml:"entity"`
	// Interval is the time between registrations. A registration expires after three intervals.
	Interval time.Duration `yaml:"interval"`
}

// validate returns an error that names the key of the first invalid value.
func (c *ISNSConfig) validate() error {
	if c.Server == "" {
		return nil
	}
	if err := configs.Address("isns.server", c.Server); err != nil {
		return err
	}
	if n := len(c.Entity); n != 0 && n < 3 || n > 255 {
		return configs.Errorf("isns.entity", "%d bytes, an Entity Identifier must have 3 to 255", n)
	}
	if c.Interval < isnsIntervalMin || c.Interval > 24*time.Hour {
		return configs.Errorf("isns.interval", "%v, must be %v to 24h", c.Interval, isnsIntervalMin)
	}
	return nil
}

const (
	isnsIntervalMin = 10 * time.Second
	// isnsTimeout limits one registration, from connecting to the last reply. isnsStop limits the deregistration at
	// shutdown.
	isnsTimeout, isnsStop = 10 * time.Second, 2 * time.Second
	// isnsRetry is the delay after a failed registration.
	isnsRetry = 10 * time.Second
)

// registrar keeps the cluster registered with an iSNS server. Every gateway registers the whole cluster, because an
// iSCSI name can belong to only one entity.
type registrar struct {
	cfg  ISNSConfig
	log  *zap.Logger
	self uint64

	changed chan struct{} // cap 1
	mu      struct {
		sync.Mutex
		exports *metav1.Exports // the latest exports; read-only
	}

	// Owned by run.
	known  *isns.Registration // the registration on the server, or nil if unknown
	failed bool               // the last registration failed, and the failure was logged
	period time.Duration      // how long the server keeps the registration
	id     uint16             // of the last transaction
}

func newRegistrar(cfg ISNSConfig, self uint64, cluster []byte, log *zap.Logger) *registrar {
	if cfg.Entity == "" {
		cfg.Entity = "ashlar-" + hex.EncodeToString(cluster)
	}
	return &registrar{cfg: cfg, log: log.With(zap.String("isns", cfg.Server)), self: self, changed: make(chan struct{}, 1)}
}

// set passes new exports to run without blocking. It does nothing if r is nil, which means that registration is off.
func (r *registrar) set(m *metav1.Exports) {
	if r == nil {
		return
	}
	r.mu.Lock()
	r.mu.exports = m
	r.mu.Unlock()
	wait.Signal(r.changed)
}

// run renews the registration until ctx ends. It then deregisters this gateway's portals, or the whole entity if no
// other gateway is up.
func (r *registrar) run(ctx context.Context) error {
	timer := time.NewTimer(r.cfg.Interval)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			last, cancel := context.WithTimeout(context.WithoutCancel(ctx), isnsStop)
			defer cancel()
			r.leave(last)
			return ctx.Err()
		case <-r.changed:
		case <-timer.C:
		}
		attempt, cancel := context.WithTimeout(ctx, isnsTimeout)
		err := r.sync(attempt)
		cancel()
		r.logResult(ctx, err)
		next := r.cfg.Interval
		if r.period > 0 { // the server may expect more frequent registrations
			next = min(next, max(r.period/3, time.Second))
		}
		if err != nil {
			next = min(next, isnsRetry)
		}
		timer.Reset(next)
	}
}

// logResult logs when registrations start to fail and when they recover.
func (r *registrar) logResult(ctx context.Context, err error) {
	switch {
	case ctx.Err() != nil:
	case err != nil && !r.failed:
		r.log.Warn("cannot register targets", zap.Error(err))
	case err == nil && r.failed:
		r.log.Info("targets are registered again")
	}
	r.failed = err != nil
}

// sync brings the server's registration up to date with the exports.
func (r *registrar) sync(ctx context.Context) error {
	want, _, _ := r.wanted(ctx)
	if want == nil {
		return nil
	}
	if len(want.Targets) == 0 || len(want.Portals) == 0 {
		if r.known == nil {
			return nil
		}
		err := r.send(ctx, []isns.Request{want.Deregister(r.known.Targets[0])})
		if err == nil {
			r.known = nil
		}
		return err
	}
	source := ""
	if r.known != nil {
		source = r.known.Targets[0]
	}
	err := r.send(ctx, want.Register(source, r.known == nil || !r.known.Equal(want)))
	if refused, ok := errors.AsType[*isns.StatusError](err); ok {
		// The server has lost the source, or the source belongs to another entity. Replace the registration in two steps.
		r.known = nil
		r.log.Debug("registering again", zap.Stringer("refused", refused.Status))
		if err = r.send(ctx, want.Register("", false)); err == nil {
			err = r.send(ctx, want.Register("", true))
		}
	}
	if err == nil {
		r.known = want
	}
	return err
}

// leave removes the part of the registration that depends on this gateway.
func (r *registrar) leave(ctx context.Context) {
	if r.known == nil {
		return
	}
	want, own, others := r.wanted(ctx)
	if want == nil {
		return
	}
	q := want.Deregister(r.known.Targets[0])
	if others {
		q = want.DeregisterPortals(r.known.Targets[0], own)
	}
	if err := r.send(ctx, []isns.Request{q}); err != nil {
		r.log.Info("cannot deregister", zap.Error(err))
	}
}

// wanted returns the desired registration, or nil before the first exports. own are this gateway's portals, and others
// reports whether there are more. Portals of gateways that are down are omitted.
func (r *registrar) wanted(ctx context.Context) (want *isns.Registration, own []isns.Portal, others bool) {
	r.mu.Lock()
	m := r.mu.exports
	r.mu.Unlock()
	if m == nil {
		return nil, nil, false
	}
	want = &isns.Registration{Entity: r.cfg.Entity, Period: uint32(3 * r.cfg.Interval / time.Second)}
	for _, g := range m.GetGateways() {
		self := g.GetId() == r.self
		if !self && !g.GetUp() {
			continue
		}
		for _, address := range g.GetPortals() {
			for _, p := range resolve(ctx, address) {
				p.Group = uint16(g.GetTpgt())
				want.Portals = append(want.Portals, p)
				if self {
					own = append(own, p)
				}
				others = others || !self
			}
		}
	}
	for _, t := range m.GetTargets() {
		want.Targets = append(want.Targets, t.GetIqn())
	}
	want.Sort()
	return want, own, others
}

// resolve returns the addresses of HOST:PORT that other hosts can connect to.
func resolve(ctx context.Context, address string) []isns.Portal {
	host, service, err := net.SplitHostPort(address)
	if err != nil {
		return nil
	}
	port, err := strconv.ParseUint(service, 10, 16)
	if err != nil || port == 0 {
		return nil
	}
	var addrs []netip.Addr
	if ip, err := netip.ParseAddr(host); err == nil {
		addrs = []netip.Addr{ip}
	} else if addrs, err = net.DefaultResolver.LookupNetIP(ctx, "ip", host); err != nil {
		return nil
	}
	slices.SortFunc(addrs, func(a, b netip.Addr) int { return cmp.Compare(a.String(), b.String()) })
	var out []isns.Portal
	for _, ip := range addrs {
		if ip.IsUnspecified() || ip.Zone() != "" {
			continue
		}
		out = append(out, isns.Portal{Address: ip.As16(), Port: uint16(port)})
	}
	return out
}

// send connects and sends the requests one by one, waiting for each reply. It stops at the first error status.
func (r *registrar) send(ctx context.Context, requests []isns.Request) error {
	var d net.Dialer
	nc, err := d.DialContext(ctx, "tcp", r.cfg.Server)
	if err != nil {
		return err
	}
	defer nc.Close() //nolint:errcheck // nothing is lost
	stop := context.AfterFunc(ctx, func() { _ = nc.SetDeadline(time.Unix(1, 0)) })
	defer stop()
	for i := range requests {
		r.id++
		reply, err := roundTrip(nc, &requests[i], r.id)
		if err != nil {
			return err
		}
		if reply.Status != isns.StatusSuccessful {
			return &isns.StatusError{Status: reply.Status}
		}
		if s, ok := reply.Uint32(isns.TagRegistrationPeriod); ok {
			r.period = time.Duration(s) * time.Second
		}
	}
	return nil
}

// roundTrip sends one request and reads the reply. It keeps at most ReplyMax bytes, even if the server announces more.
func roundTrip(nc io.ReadWriter, q *isns.Request, id uint16) (*isns.Reply, error) {
	if _, err := nc.Write(q.Append(nil, id)); err != nil {
		return nil, err
	}
	in := isns.NewReader(q.Function, id)
	for {
		var h [isns.HeaderLen]byte
		if _, err := io.ReadFull(nc, h[:]); err != nil {
			return nil, err
		}
		n, err := in.Header(&h)
		if err != nil {
			return nil, err
		}
		p := make([]byte, n)
		if _, err := io.ReadFull(nc, p); err != nil {
			return nil, err
		}
		reply, err := in.Payload(p)
		if err != nil || reply != nil {
			return reply, err
		}
	}
}
