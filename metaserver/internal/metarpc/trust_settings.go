package metarpc

import (
	"context"
	"fmt"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/storage/awaited"
)

const (
	// uncertifiedWait is the time that daemons have to present a new certificate before an error lists them. Callers
	// abandon an attempt after 4 s.
	uncertifiedWait = 3 * time.Second
	// uncertifiedPoll is the polling interval of that wait.
	uncertifiedPoll = 100 * time.Millisecond
)

// ShowTrust implements metav1.TrustServer.
func (ts *trustServer) ShowTrust(ctx context.Context, _ *metav1.ShowTrustRequest) (*metav1.TrustReply, error) {
	t := termOf(ctx)
	return &metav1.TrustReply{
		Trust: t.trustState(), Strangers: ts.uncertifiedCallers(t), Rotation: t.Credentials.Rotation.Progress(), Unconfirmed: t.Credentials.Followers.Unconfirmed(),
		HideMetricNames: new(t.Topology.HidesMetricNames()),
	}, nil
}

// uncertifiedCallers lists the daemons and administrators of a mixed cluster that have presented no certificate or
// token.
func (ts *trustServer) uncertifiedCallers(t *activeTerm) (out []string) {
	state := t.Credentials.State()
	if state.Access != auth.AccessMixed {
		return nil
	}
	shown := map[string]bool{}
	for _, m := range t.Credentials.Machines() {
		for _, d := range t.Credentials.Followers.Daemons(m.ID) {
			shown[d] = true
		}
	}
	for _, address := range ts.s.RunningMetaservers() {
		if name := "metaserver " + address; !shown[name] {
			out = append(out, name)
		}
	}
	v := t.Topology.View()
	for _, c := range v.Chunkservers {
		if state.Chunkservers[uint64(c.ID)] == "" && (c.Up || c.Copysets > 0) {
			out = append(out, fmt.Sprintf("chunkserver %d (%s)", c.ID, c.Address))
		}
	}
	for _, g := range v.Gateways {
		switch name := "gateway " + g.Name; {
		case shown[name]:
		case g.Up:
			out = append(out, name)
		default:
			out = append(out, name+" (down)")
		}
	}
	return append(out, t.Credentials.AnonymousCallers.List()...)
}

// SetTrust implements metav1.TrustServer.
func (ts *trustServer) SetTrust(ctx context.Context, r *metav1.SetTrustRequest) (*metav1.TrustReply, error) {
	if r.HideMetricNames != nil {
		return ts.setMetricNames(ctx, r)
	}
	t := termOf(ctx)
	want := auth.Settings{EncryptData: r.EncryptData}
	if r.Access != nil {
		a, err := clusterview.Access(r.GetAccess())
		if err == nil && a == auth.AccessClosed && t.Credentials.State().Access == auth.AccessMixed {
			err = ts.mayClose(ctx, t, r.GetForce())
		}
		if err != nil {
			return nil, err
		}
		want.Access = &a
	}
	if err := t.Credentials.SetTrust(ctx, want); err != nil && !alreadyApplied(ctx, err) {
		return nil, err
	}
	return ts.ShowTrust(ctx, nil)
}

// setMetricNames serves a SetTrust call for the setting that is not part of the trust state.
func (ts *trustServer) setMetricNames(ctx context.Context, r *metav1.SetTrustRequest) (*metav1.TrustReply, error) {
	if r.Access != nil || r.EncryptData != nil {
		return nil, apierr.New(apierr.Invalid, "hide_metric_names cannot be combined with another setting: make two calls")
	}
	err := termOf(ctx).Topology.HideMetricNames(ctx, r.GetHideMetricNames())
	if err != nil && !alreadyApplied(ctx, err) {
		return nil, err
	}
	return ts.ShowTrust(ctx, nil)
}

// mayClose returns an error if closing the cluster would lock out callers, unless force is set.
func (ts *trustServer) mayClose(ctx context.Context, t *activeTerm, force bool) error {
	defer awaited.On(ctx, awaited.Named("daemons with certificates"))()
	for until := time.Now().Add(uncertifiedWait); !force; {
		all := ts.uncertifiedCallers(t)
		if len(all) == 0 {
			break
		}
		if time.Now().After(until) {
			return apierr.New(apierr.Precondition, "a closed cluster would lock out these callers, which have presented no certificate or token:\n  %s\n"+
				"Join their machines (ashlar machine token), and give administrators tokens (ashlar user create). Or add --force", strings.Join(all, "\n  "))
		}
		if err := wait.Sleep(ctx, uncertifiedPoll); err != nil {
			return err
		}
	}
	return nil
}

// RotateAuthority implements metav1.TrustServer.
func (ts *trustServer) RotateAuthority(ctx context.Context, r *metav1.RotateAuthorityRequest) (*metav1.TrustReply, error) {
	t := termOf(ctx)
	if err := t.Credentials.Rotation.RotateAuthority(ctx, r.GetForce()); err != nil && !alreadyApplied(ctx, err) {
		return nil, err
	}
	return ts.ShowTrust(ctx, nil)
}
