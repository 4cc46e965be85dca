package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// A clock that differs from the cluster's by skewWarned would raise an alarm. One that differs by skewMax is not
	// synchronized at all.
	skewWarned, skewMax = 500 * time.Millisecond, 10 * time.Second
	// yearMin is before this program was written.
	yearMin = 2025
	// membershipWait bounds the question whether the machine is still in its cluster.
	membershipWait = 10 * time.Second
)

// metaservers returns the addresses of the cluster that the machine joins.
func (r *run) metaservers() []string {
	if len(r.Meta) > 0 {
		return r.Meta
	}
	return r.Token.Metaservers
}

// dialFrom returns a client whose calls come from the given address of this machine.
func dialFrom(from string, metaservers []string, id *trust.Identity) (*metaclient.Client, error) {
	return metaclient.Dial(metaservers, metaclient.Options{Identity: id, DialOptions: []grpc.DialOption{
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			conn, err := id.DialTLS(ctx, dialer(from), address, trust.Metaserver)
			if err != nil {
				return nil, err
			}
			return conn, nil
		}),
	}})
}

// reach returns nil if one of the metaservers can be reached from the given address, and belongs to the cluster of id.
func reach(ctx context.Context, from string, metaservers []string, id *trust.Identity) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan error, len(metaservers))
	for _, address := range metaservers {
		go func() { // cancel ends it
			conn, err := id.DialTLS(ctx, dialer(from), address, trust.Metaserver)
			if err == nil {
				_ = conn.Close() // nothing was written
			}
			results <- err
		}()
	}
	var worst error
	for range metaservers {
		err := <-results
		if err == nil {
			return nil
		}
		if worst == nil || untrusted(err) {
			worst = err
		}
	}
	if certificate, ok := errors.AsType[*trust.CertificateError](worst); ok {
		return certificate
	}
	if errors.Is(worst, trust.ErrNoTLS) {
		return fmt.Errorf("the program at %s is not a metaserver of the token's cluster: get a new join command there with ashlar machine token",
			strings.Join(metaservers, ", "))
	}
	return unreachable(metaservers, worst)
}

// untrusted reports whether a connection has reached a program that is not a metaserver of the cluster.
func untrusted(err error) bool {
	return errors.Is(err, trust.ErrNoTLS) || errors.As(err, new(*trust.CertificateError))
}

func unreachable(metaservers []string, err error) error {
	return fmt.Errorf("cannot reach the cluster at %s (%s): check that it is running, and check --address, the route and the firewalls. "+
		"If only those machines are down, get a new join command on another one with ashlar machine token",
		strings.Join(metaservers, ", "), reason(err))
}

// callError converts the error of a call into a message.
func callError(err error) error {
	s, ok := status.FromError(err)
	switch code := s.Code(); {
	case err == nil || !ok:
		return err
	case code == codes.Unavailable || code == codes.DeadlineExceeded:
		return fmt.Errorf(`%s: see "ashlar status" on a machine of the cluster`, s.Message())
	}
	return errors.New(s.Message())
}

// membership is what the cluster says about a machine that has a certificate.
type membership int

const (
	unknown membership = iota
	member
	removed
	// stranger means that the machine has no certificate that this cluster accepts.
	stranger
)

// askMembership asks the cluster at the given addresses.
func askMembership(ctx context.Context, cfg *machine.Config, metaservers []string) membership {
	id := identity(cfg)
	if id.Machine().ID == "" {
		return stranger
	}
	if state, err := machine.Status(cfg); err == nil && state.Removed || slices.Contains(id.State().GetRemoved(), id.Machine().ID) {
		return removed
	}
	client, err := metaclient.Dial(metaservers, metaclient.Options{Identity: id, TLSOnly: true})
	if err != nil {
		return unknown
	}
	defer client.Close() //nolint:errcheck // nothing to flush
	ctx, cancel := context.WithTimeout(ctx, membershipWait)
	defer cancel()
	switch _, err := client.Trust().CheckJoin(ctx, &metav1.CheckJoinRequest{}); status.Code(err) {
	case codes.OK:
		return member
	case codes.PermissionDenied: // from a metaserver whose certificate this machine has accepted
		return removed
	case codes.Unauthenticated:
		return stranger
	default:
		return unknown
	}
}

// isMember reports whether the machine is in the cluster of the token. The token may be used or expired.
func (r *run) isMember(ctx context.Context, cfg *machine.Config) bool {
	m := askMembership(ctx, cfg, r.metaservers())
	return m == member || m == unknown && hasAuthority(identity(cfg).State(), r.Token)
}

// hasAuthority reports whether a token names one of the certificate authorities of a state.
func hasAuthority(s *metav1.TrustState, token *trust.Invitation) bool {
	return slices.ContainsFunc(s.GetAuthorities(), func(der []byte) bool { return trust.Sum(der) == token.Authority })
}

// joinerCall is a call by a joining machine. secret and kept are its credentials as in CheckJoinRequest. They are empty once
// the machine has its certificate.
type joinerCall func(ctx context.Context, cluster metav1.TrustClient, secret string, kept []byte) error

// callAsJoiner makes a call from the given address, which may be empty.
func (r *run) callAsJoiner(ctx context.Context, p *plan, from string, call joinerCall) error {
	id := identity(p.cfg)
	var secret string
	var kept []byte
	if !p.member {
		id = trust.Invited(r.Token)
		secret = r.Token.Secret
		kept = trust.KeptRequest(r.Token, p.cfg.IdentityDir)
	}
	limited, cancel := context.WithTimeout(ctx, r.Timeout)
	defer cancel()
	if err := reach(limited, from, r.metaservers(), id); err != nil {
		return r.blameNetwork(ctx, from, err)
	}
	client, err := dialFrom(from, r.metaservers(), id)
	if err != nil {
		return err
	}
	defer client.Close() //nolint:errcheck // nothing to flush
	err = call(limited, client.Trust(), secret, kept)
	if code := status.Code(err); code == codes.Unavailable || code == codes.DeadlineExceeded {
		return r.blameNetwork(ctx, from, err)
	}
	return err
}

// blameNetwork replaces the error of a call if the link to a metaserver is impaired.
func (r *run) blameNetwork(ctx context.Context, from string, err error) error {
	if untrusted(err) {
		return err
	}
	outcomes := probeAll(ctx, from, r.metaservers())
	if ctx.Err() != nil {
		return err
	}
	return cmp.Or(impairedLink(r.metaservers(), outcomes), err)
}

// callCheckJoin adds the machine's credentials to a request, and sends it from the given address, which may be empty.
func (r *run) callCheckJoin(ctx context.Context, p *plan, from string, request *metav1.CheckJoinRequest) (reply *metav1.CheckJoinReply, sent time.Time, err error) {
	err = r.callAsJoiner(ctx, p, from, func(ctx context.Context, cluster metav1.TrustClient, secret string, kept []byte) (err error) {
		request.Secret = secret
		request.Request = kept
		sent = time.Now()
		reply, err = cluster.CheckJoin(ctx, request)
		return err
	})
	return reply, sent, err
}

// checkJoin calls CheckJoin, and checks the clock. The machine is listening on the ports.
func (r *run) checkJoin(ctx context.Context, p *plan, ports []uint32) (*metav1.CheckJoinReply, error) {
	request := &metav1.CheckJoinRequest{Name: p.cfg.Name, Ports: ports, Disks: p.returned.presented()}
	reply, sent, err := r.callCheckJoin(ctx, p, p.cfg.Address, request)
	if err != nil {
		return nil, callError(err)
	}
	warning, err := checkClock(sent, time.Now(), time.UnixMilli(reply.GetTimeUnixMs()))
	if p.cluster == nil {
		r.warn(warning)
	}
	return reply, err
}

// checkClock compares this machine's clock with a time that the cluster read between sent and received.
func checkClock(sent, received, cluster time.Time) (warning string, err error) {
	skew := sent.Sub(cluster)
	direction := "ahead of"
	if behind := cluster.Sub(received); behind > skew {
		skew = behind
		direction = "behind"
	}
	switch {
	case skew > skewMax:
		return "", fmt.Errorf(`this machine's clock is %v %s the cluster's, which shows %s UTC: correct the wrong one, for example with "timedatectl set-ntp true"`,
			skew.Round(time.Second), direction, cluster.UTC().Format(time.DateTime))
	case skew > skewWarned:
		return fmt.Sprintf("this machine's clock is %v %s the cluster's: run an NTP client on all machines", skew.Round(100*time.Millisecond), direction), nil
	}
	return "", nil
}

// checkOwnClock checks the clock of the first machine, which dates the cluster's certificates.
func checkOwnClock(now time.Time) (warning string, err error) {
	if now.Year() < yearMin {
		return "", fmt.Errorf(`this machine's clock shows %s UTC: correct it, for example with "timedatectl set-ntp true"`, now.UTC().Format(time.DateTime))
	}
	if state, err := unix.Adjtimex(&unix.Timex{}); err == nil && state == unix.TIME_ERROR {
		return "this machine's clock is not synchronized: run an NTP client on all machines", nil
	}
	return "", nil
}

// checkRelease checks that this program can run in the cluster.
func checkRelease(c *metav1.CheckJoinReply) (warning string, err error) {
	switch {
	case level.Level(c.GetLevel()) > level.Newest:
		return "", fmt.Errorf("the cluster is at feature level %d, and ashlar %s supports only %d: install the cluster's version, %s, on this machine",
			c.GetLevel(), daemon.Version, level.Newest, c.GetVersion())
	case level.Level(c.GetLevel()) < level.Oldest:
		return "", level.ErrTooOld
	case c.GetVersion() != daemon.Version:
		return fmt.Sprintf("this machine has ashlar %s and the cluster has %s: bring all machines to one version", daemon.Version, c.GetVersion()), nil
	}
	return "", nil
}

// checkNetwork checks that the machine's ports are free, and that it and the cluster can connect to each other.
func (r *run) checkNetwork(ctx context.Context, p *plan) error {
	ports := p.cfg.Ports()
	if r.current != nil && running(r.current) { // it may not have noticed its removal yet
		ports = newPorts(r.current, p.cfg)
	}
	release, err := listen(ctx, ports)
	defer release()
	if err != nil || r.Token == nil {
		return err
	}
	r.Note("Checking the network")
	reply, err := r.checkJoin(ctx, p, clusterPorts(ports))
	if err != nil {
		return err
	}
	return checkConnections(ctx, p.cfg.Address, reply)
}

// newPorts returns the ports of next that old does not have.
func newPorts(old, next *machine.Config) []machine.Port {
	held := old.Ports()
	return slices.DeleteFunc(next.Ports(), func(p machine.Port) bool {
		return slices.ContainsFunc(held, func(h machine.Port) bool { return h.Address == p.Address })
	})
}

// clusterPorts returns the numbers of the ports to which other machines connect.
func clusterPorts(ports []machine.Port) (numbers []uint32) {
	for n, p := range ports {
		main := n == 0 || ports[n-1].Daemon != p.Daemon
		if a, err := netip.ParseAddrPort(p.Address); err == nil && main && !p.Optional && p.Daemon != "gateway" && p.Daemon != "console" {
			numbers = append(numbers, uint32(a.Port()))
		}
	}
	return numbers
}

// checkConnections evaluates the metaserver's connections to the machine, and probes the cluster's daemons.
func checkConnections(ctx context.Context, address string, c *metav1.CheckJoinReply) error {
	if c.GetCallerAddress() != address {
		return fmt.Errorf("connections from %s arrive at the cluster from %s: choose an --address on a network without address translation",
			address, c.GetCallerAddress())
	}
	var closed []string
	for _, port := range c.GetUnreachablePorts() {
		closed = append(closed, strconv.Itoa(int(port)))
	}
	if len(closed) > 0 {
		return fmt.Errorf("the cluster cannot connect to this machine at %s: open these TCP ports in its firewall: %s", address, strings.Join(closed, ", "))
	}
	outcomes := probeAll(ctx, address, c.GetDaemons())
	if err := ctx.Err(); err != nil {
		return err
	}
	for n, o := range outcomes {
		if !o.Result.Listens() {
			return fmt.Errorf("this machine cannot connect to the cluster's daemon at %s (%s): open that port in the firewalls, and check the route",
				c.GetDaemons()[n], reason(o.Err))
		}
	}
	return impairedLink(c.GetDaemons(), outcomes)
}
