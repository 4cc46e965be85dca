package console

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/hosts/hostscript"
)

func (v *visit) system() *hostscript.System {
	return cmp.Or(hostscript.FindSystem(v.Field("system")), &hostscript.Systems[0])
}

// groupsOffered limits the host groups that the page of a bind links to.
const groupsOffered = 10

func bindPage(ctx context.Context, v *visit) (data, error) {
	m, err := v.volume(ctx)
	if err != nil {
		return nil, err
	}
	sessions, err := v.admin.ListSessions(ctx, &metav1.ListSessionsRequest{})
	if err != nil {
		return nil, err
	}
	r, err := v.admin.ListTargets(ctx, &metav1.ListTargetsRequest{})
	hosts := candidates(sessions, r.GetTargets())
	groups := namedTargets(r.GetTargets())
	return data{
		"Volume": m, "Systems": hostscript.Systems, "System": v.system(), "Candidates": hosts, "Groups": groups[:min(len(groups), groupsOffered)],
	}, err
}

// requestedAccess returns the request in a form. People paste the whole line of /etc/iscsi/initiatorname.iscsi.
func (v *visit) requestedAccess() (adminapi.Access, error) {
	i := &metav1.Initiator{
		Name:     strings.TrimPrefix(v.Field("host"), "InitiatorName="),
		ChapUser: v.Field("chap-user"), ChapSecret: v.r.PostForm.Get("chap-secret"),
		MutualUser: v.Field("mutual-user"), MutualSecret: v.r.PostForm.Get("mutual-secret"),
	}
	q := adminapi.Access{Initiator: i, NoCHAP: v.Field("no-chap") != "", Shared: v.Field("shared") != "", Reuse: v.Field("reuse") != ""}
	if q.NoCHAP && i.GetChapUser()+i.GetChapSecret()+i.GetMutualUser()+i.GetMutualSecret() != "" {
		return q, errors.New("either enter credentials or choose “No CHAP”, not both")
	}
	return q, nil
}

func bind(ctx context.Context, v *visit) (string, error) {
	m, err := v.volume(ctx)
	if err != nil {
		return "", err
	}
	q, err := v.requestedAccess()
	if err != nil {
		return "", err
	}
	_, change, err := adminapi.Bind(ctx, v.admin, m, q)
	if change.Warning != "" {
		return "", errors.New(change.Warning)
	}
	return address("/connect", "name", m.GetName(), "host", q.Initiator.GetName(), "system", v.system().Key), err
}

// withSecret returns an access entry with its generated secret, if the visitor may see that. The refresh of a page does
// without, because the metaserver records each reading of a secret in the audit log.
func (v *visit) withSecret(ctx context.Context, target string, entry *metav1.Initiator) (*metav1.Initiator, error) {
	if !entry.GetChapGenerated() || !v.Changes() || v.r.Header.Get("Ashlar-Refresh") != "" {
		return entry, nil
	}
	r, err := v.admin.ShowHostSecrets(ctx, &metav1.ShowHostSecretsRequest{Iqn: target, Host: entry.GetName()})
	if err != nil || len(r.GetInitiators()) == 0 {
		return entry, err
	}
	return r.GetInitiators()[0], nil
}

// connectPage shows the commands that connect a host, and waits for its login. The commands are built from the
// cluster's metadata, never from the URL.
func connectPage(ctx context.Context, v *visit) (data, error) {
	m, err := v.volume(ctx)
	if err != nil {
		return nil, err
	}
	accesses, _, err := v.accesses(ctx, m)
	if err != nil {
		return nil, err
	}
	at := slices.IndexFunc(accesses, func(a access) bool { return a.Bound && strings.EqualFold(a.GetName(), v.Field("host")) })
	if at < 0 {
		return nil, status.Errorf(codes.NotFound, "volume %s is not bound to this host", m.GetName())
	}
	entry, err := v.withSecret(ctx, adminapi.BindingTarget(m), accesses[at].Initiator)
	if err != nil {
		return nil, err
	}
	r, err := v.admin.ListGateways(ctx, &metav1.ListGatewaysRequest{})
	b := hostscript.NewBinding(m, adminapi.BindingTarget(m), entry, r.GetGateways())
	markLocal(accesses[at].Hosts, r.GetGateways())
	var through []string
	for _, h := range accesses[at].Hosts {
		for _, g := range h.Gateways {
			addOnce(&through, g)
		}
	}
	return data{
		"Binding": b, "Systems": hostscript.Systems, "System": v.system(), "Commands": strings.Join(b.Commands(v.system()), "\n"),
		"Local":   slices.ContainsFunc(accesses[at].Hosts, func(h *host) bool { return h.Local }),
		"Through": through, "Gateways": countIf(r.GetGateways(), announced), "Abandoned": m.GetReservation().GetAbandoned(),
	}, err
}
