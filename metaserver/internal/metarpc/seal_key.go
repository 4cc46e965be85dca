package metarpc

import (
	"context"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// RotateSealKey implements metav1.TrustServer.
func (ts *trustServer) RotateSealKey(ctx context.Context, r *metav1.RotateSealKeyRequest) (*metav1.SealKeyReply, error) {
	if err := termOf(ctx).SealKeys.Rotate(ctx, r.GetForce()); err != nil && !alreadyApplied(ctx, err) {
		return nil, err
	}
	return ts.ShowSealKey(ctx, nil)
}

// ShowSealKey implements metav1.TrustServer.
func (ts *trustServer) ShowSealKey(ctx context.Context, _ *metav1.ShowSealKeyRequest) (*metav1.SealKeyReply, error) {
	t := termOf(ctx)
	out, err := t.SealKeys.Show(ctx)
	if err != nil {
		return nil, err
	}
	keys, unsaved := t.Credentials.DiskKeys()
	out.DiskKeyReplaced = len(keys) > 1
	if out.GetRotation() == "" {
		out.Changes = append(ts.s.viewOf(ctx).DisksWithEarlierKeys(keys, unsaved), out.Changes...)
	}
	return out, nil
}

// idleWithExposedSecret reports whether a volume has a generated secret that should be revoked, and all gateways confirm that
// no host is logged in to it.
func (t *activeTerm) idleWithExposedSecret(ctx context.Context, volume string) bool {
	v, err := t.Catalog.Volumes.Find(volume)
	if err != nil || !t.Catalog.Targets.BindsExposed(v) {
		return false
	}
	hosts, silent, err := t.sessions.hostsOf(ctx, t.Topology.ViewOf().Gateways, []string{v.BindingTarget() + "/0"})
	return err == nil && silent == nil && len(hosts) == 0
}
