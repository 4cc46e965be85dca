package console

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
)

// removal takes something other than a volume away. The user confirms it by typing the name.
type removal struct {
	// Subject is shown by the template.
	Subject any
	// Title heads the page, Name is the text to type, and Back is the page of the subject.
	Title, Name, Back string
	run               func(context.Context) (next string, err error)
}

// removal looks up the subject in the fields "kind" and "name".
func (v *visit) removal(ctx context.Context) (*removal, error) {
	name := v.Field("name")
	switch v.Field("kind") {
	case "chunkserver":
		return v.diskRemoval(ctx, name)
	case "gateway":
		return v.gatewayRemoval(ctx, name)
	case "machine":
		return v.machineRemoval(ctx)
	case "channel":
		return v.channelRemoval(ctx, name)
	case "repository":
		return v.repositoryRemoval(ctx, name)
	case "backup":
		return v.backupRemoval(ctx)
	case "orphans":
		return v.orphansRemoval(ctx, name)
	case "standby":
		return v.standbyRemoval(ctx)
	case "host":
		return v.hostRemoval(ctx, name)
	case "target":
		return v.targetRemoval(ctx)
	case "user":
		return v.userRemoval(ctx, name)
	case "default-schedule":
		return v.defaultScheduleRemoval(ctx)
	}
	return nil, status.Error(codes.NotFound, "page not found")
}

// removalCalls has the call that removes each kind of subject.
var removalCalls = map[string]string{
	"chunkserver": "RemoveDisk", "gateway": "RemoveGateway", "machine": "RemoveMachine", "channel": "RemoveChannel",
	"repository": "RemoveRepository", "backup": "DeleteBackup", "orphans": "DeleteOrphanedBackups", "standby": "DeleteStandby",
	"host": "DenyInitiator", "target": "DeleteTarget", "user": "RemoveUser", "default-schedule": "SetSchedule",
}

// MayRemove reports whether the visitor may remove the page's kind of subject.
func (v *visit) MayRemove() bool { return v.May(removalCalls[v.Field("kind")]) }

// Version tells the subject from another one with the same name.
func (r *removal) Version() version {
	switch s := r.Subject.(type) {
	case interface{ Version() version }:
		return s.Version()
	case *metav1.Repository:
		return newVersion("location", s.GetUrl())
	case interface{ GetDestination() string }:
		return newVersion("destination", s.GetDestination())
	case interface{ GetId() uint64 }:
		return newVersion("subject", s.GetId())
	}
	return nil
}

func removePage(ctx context.Context, v *visit) (data, error) {
	r, err := v.removal(ctx)
	return data{"Removal": r}, err
}

func remove(ctx context.Context, v *visit) (string, error) {
	r, err := v.removal(ctx)
	if err != nil {
		return "", err
	}
	if err := v.checkVersion(r.Name, r.Version()); err != nil {
		return "", err
	}
	if v.r.PostForm.Get("typed") != r.Name {
		return "", fmt.Errorf("nothing was changed: to confirm, type %s", r.Name)
	}
	return r.run(ctx)
}

func (v *visit) gatewayRemoval(ctx context.Context, name string) (*removal, error) {
	s, err := v.status(ctx)
	if err != nil {
		return nil, err
	}
	at := slices.IndexFunc(s.GetGateways(), func(g *metav1.Gateway) bool { return g.GetName() == name })
	if at < 0 {
		return nil, status.Error(codes.NotFound, "gateway not found")
	}
	g := s.GetGateways()[at]
	return &removal{g, "Remove gateway " + name, name, gatewayAddress(g.GetId()), func(ctx context.Context) (string, error) {
		_, err := v.admin.RemoveGateway(ctx, &metav1.RemoveGatewayRequest{Name: name})
		return "/gateways?done=gateway-removed", err
	}}, nil
}

// groupMember is an entry of an access list that is to be removed.
type groupMember struct {
	access
	Group group
}

// Version has the hosts that the removal cuts off.
func (m groupMember) Version() version {
	out := newVersion("entry", m.GetName())
	out.addHosts(m.Hosts)
	return out
}

// hostRemoval removes an entry from the access list of a target.
func (v *visit) hostRemoval(ctx context.Context, name string) (*removal, error) {
	t, err := v.target(ctx)
	if err != nil {
		return nil, err
	}
	entries, g, err := v.accessList(ctx, t)
	if err != nil {
		return nil, err
	}
	at := slices.IndexFunc(entries, func(a access) bool { return a.GetName() == name })
	if at < 0 {
		return nil, status.Error(codes.NotFound, "the access list has no entry for this host")
	}
	subject := groupMember{entries[at], g}
	title := "Remove a host from " + adminapi.TargetName(t)
	return &removal{subject, title, adminapi.HostName(subject.Initiator), address("/target", "iqn", t.GetIqn()), func(ctx context.Context) (string, error) {
		changed, err := v.admin.DenyInitiator(ctx, &metav1.DenyInitiatorRequest{Iqn: t.GetIqn(), Initiator: name, Confirmed: v.confirmed()})
		return targetChanged(changed, "denied"), err
	}}, nil
}
