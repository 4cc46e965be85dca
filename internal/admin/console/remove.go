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
	}
	return nil, status.Error(codes.NotFound, "page not found")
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
	subject := struct {
		access
		Group group
	}{entries[at], g}
	title := "Remove a host from " + adminapi.TargetName(t)
	return &removal{subject, title, adminapi.HostName(subject.Initiator), address("/target", "iqn", t.GetIqn()), func(ctx context.Context) (string, error) {
		changed, err := v.admin.DenyInitiator(ctx, &metav1.DenyInitiatorRequest{Iqn: t.GetIqn(), Initiator: name, Confirmed: v.confirmed()})
		return targetChanged(changed, "denied"), err
	}}, nil
}
