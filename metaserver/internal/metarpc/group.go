package metarpc

import (
	"context"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
)

func (a *adminServer) AllowHosts(ctx context.Context, r *metav1.AllowHostsRequest) (*metav1.Target, error) {
	c := r.GetCredentials()
	q := &catalog.HostsRequest{
		Target: r.GetIqn(), Create: r.GetCreate(), Request: requestOf(ctx), Generate: r.GetGenerateChap(),
		Consent: accessConsent(ctx, r.GetIqn(), r.GetShared(), r.Confirmed),
		Credentials: catalog.Grant{
			ChapUser: c.GetChapUser(), ChapSecret: c.GetChapSecret(), ChapOldSecret: c.GetChapOldSecret(),
			MutualUser: c.GetMutualUser(), MutualSecret: c.GetMutualSecret(), LongSecrets: r.GetLongSecrets(), Replace: r.GetNoChap(),
		},
	}
	for _, h := range r.GetHosts() {
		q.Hosts = append(q.Hosts, catalog.Host{Initiator: h.GetInitiator(), Name: h.GetName()})
	}
	return a.changeTarget(ctx, r.GetIqn(), func(cat *catalog.Catalog) (*catalog.TargetRecord, error) {
		return cat.Targets.AllowHosts(ctx, q)
	})
}

func (a *adminServer) MapVolumes(ctx context.Context, r *metav1.MapVolumesRequest) (*metav1.Target, error) {
	return a.changeTarget(ctx, r.GetIqn(), func(cat *catalog.Catalog) (*catalog.TargetRecord, error) {
		return cat.Targets.MapVolumes(ctx, r.GetIqn(), r.GetVolumes(), catalog.MapOptions{
			ReadOnly: r.GetReadOnly(), Consent: catalog.Consent{Reuse: r.GetForce(), Shared: r.GetShared()},
		})
	})
}

func (*adminServer) ShowHostSecrets(ctx context.Context, r *metav1.ShowHostSecretsRequest) (*metav1.ShowHostSecretsReply, error) {
	secrets, err := termOf(ctx).Catalog.Targets.HostSecrets(r.GetIqn(), r.GetHost(), scopeOf(ctx))
	if err != nil {
		return nil, err
	}
	if len(secrets) > 1 && slices.ContainsFunc(secrets, func(s catalog.HostSecret) bool { return s.Secret != "" }) {
		return nil, apierr.New(apierr.Invalid, "each host of this target has its own CHAP secret, which the others must not learn: name one host (--host)")
	}
	out := &metav1.ShowHostSecretsReply{}
	for _, s := range secrets {
		i := clusterview.Initiator(s.Entry)
		i.ChapSecret = s.Secret
		out.Initiators = append(out.Initiators, i)
	}
	return out, nil
}

// resolveTarget returns the iSCSI name for a target's iSCSI name or short name. A limited user learns nothing about the
// short names of other targets.
func resolveTarget(ctx context.Context, name string) (string, error) {
	cat := termOf(ctx).Catalog
	iqn, err := cat.Targets.Resolve(name)
	scope := scopeOf(ctx)
	if scope != nil && names.IsShort(name) && (err != nil || !cat.TargetsIn(scope)[iqn]) {
		return "", catalog.NoTarget(name)
	}
	return iqn, err
}

// resolveSessionFilter replaces a short name and a readable host name by iSCSI names. An unknown name stays, and matches
// no session.
func resolveSessionFilter(ctx context.Context, r *metav1.ListSessionsRequest) {
	r.Initiator = termOf(ctx).Catalog.Targets.InitiatorOf(r.GetInitiator())
	iqn, err := resolveTarget(ctx, r.GetTarget())
	if err == nil {
		r.Target = iqn
	}
}

// nameSessions sets the readable host names in the sessions that a gateway has reported.
func nameSessions(targets *catalog.Targets, sessions []*metav1.Session) {
	for _, s := range sessions {
		s.Host = targets.HostName(s.GetTarget(), s.GetInitiator())
	}
}
