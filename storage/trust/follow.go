package trust

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

const (
	// FollowEvery is how often a daemon checks its files and polls the active metaserver for the state.
	FollowEvery = time.Second
	// followMax bounds one call.
	followMax = 3 * time.Second
	// renewPause is the time between two attempts to renew the certificate.
	renewPause = 5 * time.Second
	// refusedMax is the number of refusals after which the daemon of a removed machine exits. It is more than one
	// because a machine that rejoins loses its old id some time before it has the new files.
	refusedMax = 10
	// warnEvery is the interval between warnings about a persistent problem.
	warnEvery = 10 * time.Minute
)

// Follow applies changes to the files, the cluster's state and its addresses, and renews the certificate when it is due. daemon
// identifies the caller (see FollowRequest). If cluster is nil, only the files are watched. Follow returns nil when ctx
// is done, and ErrRemoved when the daemon has to exit.
func (i *Identity) Follow(ctx context.Context, cluster metav1.TrustClient, daemon string) error {
	if i.Dir() == "" {
		return nil
	}
	f := &follower{id: i, cluster: cluster, daemon: daemon, warned: map[string]time.Time{}}
	tick := time.NewTicker(FollowEvery)
	defer tick.Stop()
	for {
		f.warn("cannot read this machine's certificate: continuing with the previous state", i.Reload())
		if cluster != nil && i.now().certificate != nil && f.turn(ctx) {
			return ErrRemoved
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
	}
}

// follower is the state of Follow.
type follower struct {
	id      *Identity
	cluster metav1.TrustClient
	daemon  string
	// refused counts the calls that were refused because this machine was removed, since the last successful one.
	refused int
	// tried is the time of the last attempt to renew.
	tried time.Time
	// addresses is the list that was received last.
	addresses *metav1.ClusterAddresses
	// revocationsWanted is that of the last response.
	revocationsWanted bool
	warned            map[string]time.Time
}

// turn fetches the state, and renews a stale certificate. It reports whether the machine was removed.
func (f *follower) turn(ctx context.Context) (removed bool) {
	r, err := f.ask(ctx)
	f.revocationsWanted = r.GetRevocationsWanted()
	switch {
	case isRemoval(err):
		f.refused++
		return f.refused >= refusedMax
	case err == nil:
		f.refused = 0
	}
	if r.GetLeave() || ctx.Err() != nil {
		return r.GetLeave()
	}
	f.warn("cannot fetch the trust state from a metaserver: continuing with the previous state", err)
	f.warn("cannot save the trust state to disk", f.id.Learn(r.GetTrust()))
	if err == nil { // also without a change, which repairs a file that was lost or edited
		f.addresses = cmp.Or(r.GetAddresses(), f.addresses)
		f.warn("cannot save the cluster's addresses to disk", f.id.LearnAddresses(f.addresses))
	}
	if keys := r.GetSealKeys(); keys != nil {
		f.warn("cannot save the seal keys to disk", SaveSealKeys(f.id.dir, keys))
	}
	if err == nil && f.id.now().stale(f.id.Now()) && time.Since(f.tried) > renewPause {
		f.tried = time.Now()
		f.warn("cannot renew this machine's certificate yet", f.renew(ctx))
	}
	return false
}

func (f *follower) ask(ctx context.Context) (*metav1.FollowReply, error) {
	k := f.id.now()
	q := &metav1.FollowRequest{
		Daemon: f.daemon, Revision: k.state.GetRevision(), ExpiresUnixMs: k.certificate.Leaf.NotAfter.UnixMilli(), TimeUnixMs: f.id.Now().UnixMilli(),
		AddressesVersion: f.addresses.GetVersion(), Revocations: ReportRevocations(k.state.GetRevocations().GetIds(), f.revocationsWanted),
	}
	if a := k.issuer(k.certificate.Leaf); a != nil {
		sum := Sum(a.Raw)
		q.Authority = sum[:]
	}
	if strings.HasPrefix(f.daemon, "metaserver ") {
		q.SealKeyIds = f.id.sealKeyIDs()
	}
	return securely(ctx, f.cluster.Follow, q)
}

// renew renews the certificate, unless another daemon on the machine already has.
func (f *follower) renew(ctx context.Context) error {
	if err := f.id.Reload(); err != nil || !f.id.now().stale(f.id.Now()) {
		return err
	}
	r, err := NewRequest(f.id.Machine().Name)
	if err != nil {
		return err
	}
	r.TimeUnixMs = f.id.Now().UnixMilli()
	reply, err := securely(ctx, f.cluster.Renew, &metav1.RenewRequest{Machine: r.CertificateRequest})
	if err != nil {
		return err
	}
	if err := r.Save(f.id.dir, reply); err != nil {
		return err
	}
	f.id.log.Info("the certificate of this machine was renewed")
	return f.id.Reload()
}

// securely makes a call, and discards a response that did not arrive over TLS.
func securely[Q, R any](ctx context.Context, call func(context.Context, *Q, ...grpc.CallOption) (*R, error), q *Q) (*R, error) {
	ctx, cancel := context.WithTimeout(ctx, followMax)
	defer cancel()
	var p peer.Peer
	r, err := call(ctx, q, grpc.Peer(&p))
	if (err == nil || isRemoval(err)) && !CallerOf(peer.NewContext(ctx, &p)).Secure {
		return nil, errors.New("trust: the active metaserver has no certificate: run ashlar cluster init on its machine")
	}
	return r, err
}

// isRemoval reports whether err is the refusal of a removed machine.
func isRemoval(err error) bool {
	return slices.ContainsFunc(status.Convert(err).Details(), func(d any) bool { _, ok := d.(*metav1.Removed); return ok })
}

// warn logs a problem when it first occurs, and then every warnEvery.
func (f *follower) warn(text string, err error) {
	key := text + status.Code(err).String()
	if err != nil && time.Since(f.warned[key]) > warnEvery {
		f.warned[key] = time.Now()
		f.id.log.Warn(text, zap.String("why", status.Convert(err).Message()))
	}
}
