package console

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
)

// addHostsPage is the form that adds hosts to the target in the field "iqn", or creates a host group without that field.
func addHostsPage(ctx context.Context, v *visit) (data, error) {
	t, err := v.optionalTarget(ctx)
	if err != nil {
		return nil, err
	}
	sessions, err := v.admin.ListSessions(ctx, &metav1.ListSessionsRequest{})
	if err != nil {
		return nil, err
	}
	targets, err := v.admin.ListTargets(ctx, &metav1.ListTargetsRequest{})
	if err != nil {
		return nil, err
	}
	gateways, err := v.admin.ListGateways(ctx, &metav1.ListGatewaysRequest{})
	if err != nil {
		return nil, err
	}
	var recent, known []*candidate
	for _, c := range v.withChoices(candidates(sessions, targets.GetTargets())) {
		switch {
		case adminapi.FindHost(t, c.Initiator) != nil:
		case c.Recent():
			recent = append(recent, c)
		case len(known) < rowsMax || c.Picked:
			known = append(known, c)
		}
	}
	return data{
		"Target": t, "Recent": recent, "Known": known, "Portal": firstPortal(gateways.GetGateways()),
		"KnownPicked": slices.ContainsFunc(known, func(c *candidate) bool { return c.Picked }),
	}, nil
}

// optionalTarget returns the target in the field "iqn", or nil if that is empty.
func (v *visit) optionalTarget(ctx context.Context) (t *metav1.Target, err error) {
	if v.Field("iqn") != "" {
		t, err = v.target(ctx)
	}
	return t, err
}

// withChoices applies a submitted form to the candidates. A host that was picked stays, even if its attempt has expired.
func (v *visit) withChoices(all []*candidate) []*candidate {
	picked := v.r.PostForm["pick"]
	for _, initiator := range picked {
		if !slices.ContainsFunc(all, func(c *candidate) bool { return c.Initiator == initiator }) {
			all = append(all, &candidate{Initiator: initiator})
		}
	}
	for _, c := range all {
		c.Picked = slices.Contains(picked, c.Initiator)
		if v.r.PostForm.Has(c.NameField()) {
			c.Name = v.Field(c.NameField())
		}
	}
	return all
}

// firstPortal returns a portal at which hosts can run a discovery, or "".
func firstPortal(gateways []*metav1.Gateway) string {
	for _, g := range gateways {
		if g.GetUp() && announced(g) && len(g.GetPortals()) > 0 {
			return g.GetPortals()[0]
		}
	}
	return ""
}

// showAgain renders the form again, with what the user has entered.
func showAgain(context.Context, *visit) (string, error) { return "", nil }

// requestedHosts returns the hosts that the user has picked or typed.
func (v *visit) requestedHosts(ctx context.Context) ([]*metav1.Host, error) {
	var hosts []*metav1.Host
	for _, initiator := range v.r.PostForm["pick"] {
		c := candidate{Initiator: initiator}
		hosts = append(hosts, &metav1.Host{Initiator: initiator, Name: v.Field(c.NameField())})
	}
	if v.Field("typed-hosts") == "" {
		return hosts, nil
	}
	t, err := v.optionalTarget(ctx)
	if err != nil {
		return nil, err
	}
	if lines := adminapi.CommentedHosts(v.r.PostForm.Get("typed-hosts")); len(lines) > 0 {
		return nil, fmt.Errorf("line %d begins with #, but has an initiator name: remove the # to add that host, or else the line", lines[0])
	}
	typed, err := adminapi.ParseHosts(v.r.PostForm.Get("typed-hosts"), t)
	return append(hosts, typed...), err
}

// setRequestedCHAP copies the form's choice of authentication to a request.
func (v *visit) setRequestedCHAP(q *metav1.AllowHostsRequest) error {
	user := v.Field("chap-user")
	secret := v.r.PostForm.Get("chap-secret")
	choice := v.Field("chap")
	switch {
	case choice == "own" && (user == "" || secret == ""):
		return errors.New("enter a CHAP user and a secret")
	case choice == "own":
		q.Credentials = &metav1.BindingCredentials{ChapUser: user, ChapSecret: secret}
	case secret != "":
		return errors.New("choose “My own user and secret”, or leave the secret empty")
	}
	q.NoChap = choice == "none"
	q.GenerateChap = choice == "generate"
	return nil
}

// allowHosts adds hosts to a target, or creates a host group with them.
func allowHosts(ctx context.Context, v *visit) (string, error) {
	hosts, err := v.requestedHosts(ctx)
	if err != nil {
		return "", err
	}
	q := &metav1.AllowHostsRequest{Iqn: v.Field("iqn"), Hosts: hosts, Shared: v.Field("shared") != "", Confirmed: v.confirmed()}
	if q.GetIqn() == "" {
		q.Iqn = v.Field("group")
		q.Create = true
	}
	err = v.setRequestedCHAP(q)
	if err != nil {
		return "", err
	}
	if len(hosts) == 0 && q.GetCreate() && strings.Contains(q.GetIqn(), ".") { // an iSCSI name needs no hosts
		t, err := v.admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: q.GetIqn()})
		return targetChanged(t, "target-created"), err
	}
	if len(hosts) == 0 {
		return "", errors.New("choose at least one host, or enter its initiator name")
	}
	t, err := v.admin.AllowHosts(ctx, q)
	if q.GetCreate() {
		return address("/add-volumes", "iqn", t.GetIqn(), "done", "group-created"), err
	}
	return targetChanged(t, "hosts-added"), err
}

// renameHost sets the readable name of a host in all its groups. It first looks the host up, so that an old page cannot allow it again.
func renameHost(ctx context.Context, v *visit) (string, error) {
	t, err := v.target(ctx)
	if err != nil {
		return "", err
	}
	entry := adminapi.FindHost(t, v.Field("renamed"))
	if entry == nil {
		return "", errors.New("this host is no longer in the group")
	}
	if entry.GetSuspended() {
		return "", errors.New("this host is suspended since a metadata restore, and renaming would admit it: first add it again, or remove it")
	}
	all, err := v.admin.ListTargets(ctx, &metav1.ListTargetsRequest{})
	if err != nil {
		return "", err
	}
	renamed := []*metav1.Host{{Initiator: entry.GetName(), Name: v.Field("new-name")}}
	rename := func(group *metav1.Target) (*metav1.Target, error) {
		return v.admin.AllowHosts(ctx, &metav1.AllowHostsRequest{Iqn: group.GetIqn(), Hosts: renamed, Confirmed: new(false)})
	}
	t, err = rename(t)
	if err != nil {
		return "", err
	}
	for _, other := range all.GetTargets() {
		member := adminapi.FindHost(other, entry.GetName())
		if member == nil || member.GetSuspended() || other.GetIqn() == t.GetIqn() || strings.HasPrefix(other.GetIqn(), adminapi.BindingPrefix) {
			continue
		}
		if _, err := rename(other); err != nil {
			return "", status.Errorf(status.Code(err), "the host keeps its old name in %s: %s", adminapi.TargetName(other), status.Convert(err).Message())
		}
	}
	return targetChanged(t, "host-renamed"), nil
}
