package metarpc

import (
	"context"
	"crypto/hmac"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// certificateRequest decodes a certificate request.
func certificateRequest(ctx context.Context, r *metav1.CertificateRequest) *auth.CertificateRequest {
	return &auth.CertificateRequest{
		Name: r.GetName(), CSR: r.GetRequest(), Time: time.UnixMilli(r.GetTimeUnixMs()), From: callerAddress(ctx), Remote: isRemote(ctx),
	}
}

func rolesOf(names []string) ([]trust.Role, error) {
	roles, err := trust.ParseRoles(names)
	if err != nil {
		return nil, apierr.New(apierr.Invalid, "%v", err)
	}
	return roles, nil
}

// joinReply builds the response to a certificate request. A wrong secret is logged and counted.
func (ts *trustServer) joinReply(ctx context.Context, m *auth.Signed, err error) (*metav1.JoinReply, error) {
	if apierr.Is(err, apierr.Denied) {
		return nil, ts.s.o.Identity.Refuse(new(trust.CallerOf(ctx)), "a request for a certificate", err)
	}
	if err != nil {
		return nil, err
	}
	t := termOf(ctx)
	out := clusterview.Joined(t.Topology.Cluster(), t.Credentials.State(), m)
	out.Metaservers, out.Addresses = ts.s.RunningMetaservers(), t.Addresses.Update()
	return out, nil
}

// Init implements metav1.TrustServer.
func (ts *trustServer) Init(ctx context.Context, r *metav1.InitRequest) (*metav1.JoinReply, error) {
	t := termOf(ctx)
	m, err := t.initCluster(ctx, r)
	out, err := ts.joinReply(ctx, m, err) // without the seal key: the caller has it, and the connection is not encrypted
	if err == nil {
		out.Proof, out.AddressesProof = trust.ReplyProof(t.Credentials.SealKey(), out), trust.AddressesProof(t.Credentials.SealKey(), out)
	}
	return out, err
}

// initCluster issues a certificate to a caller that proves that it has the seal key.
func (t *activeTerm) initCluster(ctx context.Context, r *metav1.InitRequest) (*auth.Signed, error) {
	switch key := t.Credentials.SealKey(); {
	case key == nil:
		return nil, auth.ErrNoSealKey
	case !hmac.Equal(r.GetProof(), trust.RequestProof(key, r)):
		return nil, apierr.New(apierr.Denied, "the caller does not have the key in the seal-key-file of the active metaserver: "+
			"run ashlar cluster init as root on a metaserver's machine, with its configuration")
	case isRemote(ctx) && t.Credentials.State().Access == auth.AccessClosed: // a removed metaserver has the key too
		return nil, apierr.New(apierr.Denied, "the cluster is closed: run ashlar machine token on the active metaserver's machine, "+
			"then ashlar machine join here")
	}
	roles, err := rolesOf(append(r.GetRoles(), string(trust.Metaserver)))
	if err != nil {
		return nil, err
	}
	access := auth.AccessMixed
	if v := t.Topology.View(); len(v.Chunkservers)+len(v.Gateways) == 0 && !r.GetMixed() {
		access = auth.AccessClosed
	}
	return t.Credentials.Init(ctx, certificateRequest(ctx, r.GetMachine()), roles, access)
}

// Join implements metav1.TrustServer.
func (ts *trustServer) Join(ctx context.Context, r *metav1.JoinRequest) (*metav1.JoinReply, error) {
	if !trust.CallerOf(ctx).Secure {
		return ts.joinReply(ctx, nil, apierr.New(apierr.Denied, "a machine must join over TLS: use ashlar machine join"))
	}
	t := termOf(ctx)
	q := certificateRequest(ctx, r.GetMachine())
	if _, err := t.Credentials.CheckInvitation(r.GetSecret(), q.CSR); err != nil {
		return ts.joinReply(ctx, nil, err)
	}
	j, err := ts.s.newJoiner(ctx, q.Name, r.GetDisks())
	if err != nil {
		return nil, err
	}
	q.Namesake = j.namesake
	m, err := t.Credentials.Join(ctx, q, r.GetSecret())
	out, err := ts.joinReply(ctx, m, err)
	if err == nil && slices.Contains(m.Machine.Roles, trust.Metaserver) {
		out.SealKey = t.Credentials.SealKey()
	}
	return out, err
}

// Renew implements metav1.TrustServer.
func (ts *trustServer) Renew(ctx context.Context, r *metav1.RenewRequest) (*metav1.JoinReply, error) {
	m, err := termOf(ctx).Credentials.Renew(ctx, certificateRequest(ctx, r.GetMachine()), new(trust.CallerOf(ctx).Machine))
	return ts.joinReply(ctx, m, err)
}

// Follow implements metav1.TrustServer.
func (ts *trustServer) Follow(ctx context.Context, r *metav1.FollowRequest) (*metav1.FollowReply, error) {
	t := termOf(ctx)
	leave, err := t.Credentials.Followers.Follow(ctx, new(trust.CallerOf(ctx)), &auth.Report{
		Daemon: r.GetDaemon(), Revision: r.GetRevision(), Authority: r.GetAuthority(), ExpiresUnixMs: r.GetExpiresUnixMs(),
		Time: time.UnixMilli(r.GetTimeUnixMs()), From: callerAddress(ctx),
	})
	if err != nil {
		return nil, err
	}
	out := &metav1.FollowReply{Leave: leave, SealKeys: t.SealKeys.Follow(ctx, new(trust.CallerOf(ctx)), r.GetDaemon(), r.GetSealKeyIds())}
	from := auth.Keeper{Machine: trust.CallerOf(ctx).ID}
	wanted, heard := t.Credentials.Revocations.Hear(from, clusterview.RevocationsReport(r.GetRevocations()))
	out.RevocationsWanted = wanted
	if heard && r.GetRevision() < t.Credentials.State().Revision {
		out.Trust = clusterview.MachineTrust(t.Topology.Cluster(), t.Credentials.State(), trust.CallerOf(ctx).Roles)
	}
	if all := t.Addresses.Current(); all.GetVersion() != r.GetAddressesVersion() {
		out.Addresses = all
	}
	return out, nil
}

// ReportMachine implements metav1.TrustServer.
func (ts *trustServer) ReportMachine(ctx context.Context, r *metav1.ReportMachineRequest) (*metav1.ReportMachineReply, error) {
	t := termOf(ctx)
	from := new(trust.CallerOf(ctx).Machine)
	if err := t.Inventory.Report(from, r); err != nil {
		return nil, err
	}
	return &metav1.ReportMachineReply{
		Leave: t.Credentials.Removals.Stopping(t.Credentials.Find(from.ID)), Order: t.Inventory.Pending(from.ID), Wanted: t.Inventory.Wanted(from.ID),
		Probes: t.Inventory.Probes(from.ID, r),
	}, nil
}

// RemoveMetaserver implements metav1.AdminServer.
func (a *adminServer) RemoveMetaserver(ctx context.Context, r *metav1.RemoveMetaserverRequest) (*metav1.RemoveMetaserverReply, error) {
	if err := termOf(ctx).Inventory.RemoveMetaserver(ctx, r.GetName()); err != nil && !alreadyApplied(ctx, err) {
		return nil, err
	}
	return &metav1.RemoveMetaserverReply{}, nil
}

// InviteMachine implements metav1.TrustServer.
func (ts *trustServer) InviteMachine(ctx context.Context, r *metav1.InviteMachineRequest) (*metav1.InviteReply, error) {
	roles, err := rolesOf(r.GetRoles())
	if err != nil {
		return nil, err
	}
	life := time.Duration(min(r.GetValidSeconds(), validSecondsMax)) * time.Second
	t := termOf(ctx)
	secret, ends, err := t.Credentials.InviteMachine(ctx, roles, life)
	if alreadyApplied(ctx, err) { // the secret of the first attempt is lost
		secret, ends, err = t.Credentials.InviteMachine(metastore.WithRequest(ctx, ""), roles, life)
	}
	if err != nil {
		return nil, err
	}
	return &metav1.InviteReply{Invitation: ts.invitation(t, secret), ExpiresUnixMs: ends.UnixMilli()}, nil
}

// ListMachines implements metav1.TrustServer.
func (ts *trustServer) ListMachines(ctx context.Context, _ *metav1.ListMachinesRequest) (*metav1.ListMachinesReply, error) {
	return &metav1.ListMachinesReply{Machines: ts.s.viewOf(ctx).Machines()}, nil
}
