package metarpc

import (
	"context"
	"math"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// callerPortsMax bounds the ports of one CheckJoin.
	callerPortsMax = 256
	// callerDialMax bounds the connections to them. It allows for one lost packet, and is shorter than a client's attempt.
	callerDialMax = 2500 * time.Millisecond
)

// CheckJoin implements metav1.TrustServer.
func (ts *trustServer) CheckJoin(ctx context.Context, r *metav1.CheckJoinRequest) (*metav1.CheckJoinReply, error) {
	t := termOf(ctx)
	roles, err := t.joinRoles(ctx, r)
	if apierr.Is(err, apierr.Denied) || status.Code(err) == codes.Unauthenticated {
		return nil, ts.s.o.Identity.Refuse(new(trust.CallerOf(ctx)), "CheckJoin", err)
	} else if err != nil {
		return nil, err
	}
	if len(r.GetPorts()) > callerPortsMax || slices.ContainsFunc(r.GetPorts(), func(p uint32) bool { return p == 0 || p > math.MaxUint16 }) {
		return nil, apierr.New(apierr.Invalid, "specify at most %d ports, each from 1 to %d", callerPortsMax, math.MaxUint16)
	}
	name := r.GetName()
	if r.GetSecret() == "" && len(r.GetDisks()) > 0 { // its join was interrupted
		name = trust.CallerOf(ctx).Name
	}
	j, err := ts.s.newJoiner(ctx, name, r.GetDisks())
	if err != nil {
		return nil, err
	}
	if r.GetSecret() != "" && !r.GetIdentify() {
		q := &auth.CertificateRequest{Name: name, CSR: r.GetRequest(), From: callerAddress(ctx), Namesake: j.namesake}
		if err := t.Credentials.CheckJoin(q, r.GetSecret()); err != nil {
			return nil, err
		}
	}
	cluster, view := t.Topology.Cluster(), t.Topology.View()
	out := &metav1.CheckJoinReply{
		ClusterId: cluster[:], Level: uint32(t.Level), Version: ts.s.o.Version, CallerAddress: callerAddress(ctx), Daemons: ts.s.RunningMetaservers(),
		Disks: j.knownDisks(),
	}
	diskKeys, _ := t.Credentials.DiskKeys()
	out.Encrypted = diskKeys != nil || clusterview.NeedDiskKey(view.Chunkservers)
	if !r.GetIdentify() {
		out.Former = j.former(name)
	}
	for _, role := range roles {
		out.Roles = append(out.Roles, string(role))
	}
	for _, c := range view.Chunkservers {
		if c.Up && c.Heard {
			out.Daemons = append(out.Daemons, c.Address)
		}
	}
	for _, g := range view.Gateways {
		out.Portals = append(out.Portals, g.Portals...)
	}
	out.RemovedChunkservers = layout.Numbers(t.Topology.Chunkservers.RemovedIDs())
	for _, p := range view.Pools {
		out.Pools = append(out.Pools, p.Name)
	}
	if slices.Contains(roles, trust.Metaserver) {
		out.ExternalEtcd = ts.s.o.ExternalEtcd()
	}
	var wg sync.WaitGroup
	if !r.GetIdentify() {
		wg.Go(func() { out.Daemons = ts.s.listening(ctx, out.GetDaemons()) })
	}
	out.UnreachablePorts = unreachablePorts(ctx, out.GetCallerAddress(), r.GetPorts())
	wg.Wait()
	out.TimeUnixMs = time.Now().UnixMilli()
	return out, nil
}

// joinRoles authenticates the caller of CheckJoin, and returns its roles.
func (t *activeTerm) joinRoles(ctx context.Context, r *metav1.CheckJoinRequest) ([]trust.Role, error) {
	caller := trust.CallerOf(ctx)
	switch {
	case !caller.Secure:
		return nil, apierr.New(apierr.Denied, "a machine must join over TLS: use ashlar setup --join")
	case r.GetSecret() == "":
		return t.Credentials.CheckMember(&caller)
	}
	return t.Credentials.CheckInvitation(r.GetSecret(), r.GetRequest())
}

// listening returns the daemons that accept a connection from this metaserver. A daemon counts as up for some time after it
// has failed, and a joining machine would blame its own network.
func (s *Server) listening(ctx context.Context, daemons []string) []string {
	reached := slices.Clone(daemons)
	var wg sync.WaitGroup
	for n, address := range daemons {
		if address == s.o.Address {
			continue
		}
		wg.Go(func() {
			conn, err := s.o.Identity.DialTCP(ctx, &net.Dialer{Timeout: callerDialMax}, address)
			if err != nil {
				reached[n] = ""
				return
			}
			_ = conn.Close() // nothing was written
		})
	}
	wg.Wait()
	return slices.DeleteFunc(reached, func(address string) bool { return address == "" })
}

// unreachablePorts returns the ports of a host that accept no connection. It sends no data. host must be the caller's
// own address, so that nobody can use a metaserver to scan another machine.
func unreachablePorts(ctx context.Context, host string, ports []uint32) []uint32 {
	failed := slices.Clone(ports)
	var wg sync.WaitGroup
	for n, port := range ports {
		wg.Go(func() {
			d := net.Dialer{Timeout: callerDialMax}
			if conn, err := network.Dial(ctx, &d, net.JoinHostPort(host, strconv.Itoa(int(port)))); err == nil {
				_ = conn.Close() // nothing was written
				failed[n] = 0
			}
		})
	}
	wg.Wait()
	return slices.DeleteFunc(failed, func(port uint32) bool { return port == 0 })
}
