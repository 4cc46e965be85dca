package metaserver_test

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// tenancy is a closed cluster with the user tenant, who has the prefix t- and a quota of 4 MiB.
type tenancy struct {
	*cluster
	root, tenant *metaclient.Client
}

func newTenancy(t *testing.T, settings ...setting) *tenancy {
	c := &tenancy{cluster: newCluster(t, testcluster.Config{Chunkservers: 1}, settings...)}
	c.root = c.Client
	c.tenant = c.user(&metav1.CreateUserRequest{Name: "tenant", Role: "operator", Prefix: "t-", Quota: 4 << 20})
	return c
}

func (c *tenancy) user(r *metav1.CreateUserRequest) *metaclient.Client {
	token := must(trust.ParseInvitation(must(c.root.Trust().CreateUser(c.t.Context(), r))(c.t).GetInvitation()))(c.t)
	return c.Dial(trust.User(token))
}

func (c *tenancy) create(by *metaclient.Client, name string) *metav1.Volume {
	return must(by.Admin().CreateVolume(c.t.Context(), &metav1.CreateVolumeRequest{Name: name, Size: 1 << 20}))(c.t)
}

// others describes everything about the volumes that the tenant does not own.
func (c *tenancy) others() (out string) {
	for _, deleted := range []bool{false, true} {
		for _, v := range must(c.root.Admin().ListVolumes(c.t.Context(), &metav1.ListVolumesRequest{Deleted: deleted}))(c.t).GetVolumes() {
			v.UntilUnixMs = 0
			if !strings.HasPrefix(v.GetName(), "t-") {
				out += v.String() + "\n"
			}
		}
	}
	return out
}

// reference names an existing object of another user, and one of the same form that does not exist.
type reference struct{ foreign, missing string }

// answer returns the tenant's result for a call in which one field is text. The other fields name the tenant's volume.
func (c *tenancy) answer(m protoreflect.MethodDescriptor, field protoreflect.FieldDescriptor, text string) string {
	request, reply := dynamicpb.NewMessage(m.Input()), dynamicpb.NewMessage(m.Output())
	own := map[protoreflect.Name]map[protoreflect.Name]string{
		"RenameVolume": {"name": "t-a", "new_name": "t-b"}, "CloneVolume": {"volume": "t-a", "name": "t-b", "snapshot": "s"},
		"UndeleteVolume": {"volume": "t-old", "new_name": "t-b"}, "BindVolume": {"host": "h"},
	}
	for name, value := range own[m.Name()] {
		request.Set(m.Input().Fields().ByName(name), protoreflect.ValueOfString(value))
	}
	switch number, err := strconv.ParseUint(text, 10, 64); {
	case field.Kind() == protoreflect.StringKind && field.IsList():
		request.Mutable(field).List().Append(protoreflect.ValueOfString(text))
	case field.Kind() == protoreflect.StringKind:
		request.Set(field, protoreflect.ValueOfString(text))
	case field.Kind() == protoreflect.Uint64Kind && !field.IsList() && err == nil:
		request.Set(field, protoreflect.ValueOfUint64(number))
	default:
		return ""
	}
	err := c.tenant.Conn().Invoke(c.t.Context(), "/"+string(m.Parent().FullName())+"/"+string(m.Name()), request, reply)
	return strings.ReplaceAll(fmt.Sprint(reply, err), text, "X")
}

// TestLimitedUserIsConfined makes each call of the service Admin with each kind of reference to another user's volume. The
// result must be the same as for a volume that does not exist, and nothing may change.
func TestLimitedUserIsConfined(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTenancy(t)
		ctx := t.Context()
		root := c.root.Admin()
		tenant := c.tenant.Admin()
		for _, name := range []string{"t-a", "t-old"} {
			c.create(c.tenant, name)
		}
		live, trashed := c.create(c.root, "payroll"), c.create(c.root, "payroll-old")
		must(root.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: "payroll-old"}))(t)
		must(tenant.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: "t-old"}))(t)
		target := must(root.BindVolume(ctx, &metav1.BindVolumeRequest{Volume: "payroll", Host: "payroll-host"}))(t).GetBinding().GetTarget()
		own := must(tenant.BindVolume(ctx, &metav1.BindVolumeRequest{Volume: "t-a", Host: "h"}))(t).GetBinding().GetTarget()
		node := c.root.Node()
		gateway := must(node.RegisterGateway(ctx, &metav1.RegisterGatewayRequest{Level: known, Name: "g"}))(t).GetId()
		must(node.GatewayHeartbeat(ctx, &metav1.GatewayHeartbeatRequest{Id: gateway, Level: known}))(t)
		must(node.ReportSessions(ctx, &metav1.ReportSessionsRequest{Gateway: gateway, Sessions: []*metav1.Session{
			{Target: target, Initiator: "payroll-host"}, {Target: own, Initiator: "h"},
		}}))(t)
		if got := must(tenant.ListSessions(ctx, &metav1.ListSessionsRequest{}))(t).GetSessions(); len(got) != 1 || got[0].GetTarget() != own {
			t.Errorf("sessions: %v", got)
		}
		if got := must(tenant.ListSessions(ctx, &metav1.ListSessionsRequest{Target: target}))(t).GetSessions(); len(got) > 0 {
			t.Errorf("sessions of another user's target: %v", got)
		}
		must(node.GatewayHeartbeat(ctx, &metav1.GatewayHeartbeatRequest{Id: gateway, Leaving: true}))(t) // or changes would wait for it
		before := c.others()
		noNAA := "naa:" + strings.Repeat("6", 32)
		compared := 0
		references := []reference{
			{"payroll", "nowhere"},
			{"payroll-old", "nowhere"},
			{naaOf(live), noNAA},
			{naaOf(trashed), noNAA},
			{target, "iqn.2026-11.dev.ashlar:v.0"},
			{fmt.Sprint(live.GetId()), "987654"},
			{fmt.Sprint(trashed.GetId()), "987654"},
		}
		methods := metav1.File_api_meta_v1_meta_proto.Services().ByName("Admin").Methods()
		for i := range methods.Len() {
			m := methods.Get(i)
			if m.IsStreamingClient() || m.IsStreamingServer() {
				continue
			}
			reply := dynamicpb.NewMessage(m.Output())
			err := c.tenant.Conn().Invoke(ctx, "/ashlar.meta.v1.Admin/"+string(m.Name()), dynamicpb.NewMessage(m.Input()), reply)
			if got := fmt.Sprint(reply, err); strings.Contains(got, "payroll") || strings.Contains(got, target) {
				t.Errorf("%s: %s", m.Name(), got)
			}
			for _, name := range []protoreflect.Name{"name", "new_name", "volume", "volumes", "volume_id", "deleted", "iqn", "target"} {
				for _, r := range references {
					field := m.Input().Fields().ByName(name)
					if field == nil {
						continue
					}
					got := c.answer(m, field, r.foreign)
					want := strings.ReplaceAll(c.answer(m, field, r.missing), r.foreign, "X")
					compared++
					if got != want {
						t.Errorf("%s with %s %s: %s, but without such a volume: %s", m.Name(), name, r.foreign, got, want)
					}
				}
			}
		}
		if after := c.others(); after != before || compared < 300 {
			t.Errorf("after %d comparisons:\n%s\nbefore:\n%s", compared, after, before)
		}
		if got := namesListed(t, tenant, &metav1.ListVolumesRequest{}) + " " + namesListed(t, tenant, &metav1.ListVolumesRequest{Deleted: true}); got != "t-a t-old" {
			t.Errorf("the tenant's volumes and trash: %s", got)
		}
		_, err := must(tenant.Backup(ctx, &metav1.BackupRequest{}))(t).Recv()
		wantCode(t, err, codes.PermissionDenied, "")
	})
}

// TestLimitedUserAndSharedTarget: a volume that an administrator has added to the tenant's target stays out of reach.
func TestLimitedUserAndSharedTarget(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTenancy(t)
		ctx := t.Context()
		tenant := c.tenant.Admin()
		naa := naaOf(c.create(c.tenant, "t-a"))
		c.create(c.root, "payroll")
		iqn := must(tenant.BindVolume(ctx, &metav1.BindVolumeRequest{Volume: naa, Host: "h", Shared: true}))(t).GetBinding().GetTarget()
		must(tenant.ShowTarget(ctx, &metav1.ShowTargetRequest{Iqn: iqn}))(t)
		must(c.root.Admin().MapLUN(ctx, &metav1.MapLUNRequest{Iqn: iqn, Lun: 1, Volume: "payroll"}))(t)
		_, err := tenant.BindVolume(ctx, &metav1.BindVolumeRequest{Volume: naa, Host: "other", Shared: true})
		wantCode(t, err, codes.PermissionDenied, "also has a volume outside the prefix")
		_, err = tenant.UnbindVolume(ctx, &metav1.UnbindVolumeRequest{Volume: naa})
		wantCode(t, err, codes.PermissionDenied, "also has a volume outside the prefix")
		_, err = tenant.ShowTarget(ctx, &metav1.ShowTargetRequest{Iqn: iqn})
		wantCode(t, err, codes.NotFound, "there is no target")
		must(c.root.Admin().UnmapLUN(ctx, &metav1.UnmapLUNRequest{Iqn: iqn, Lun: 1}))(t)
		must(tenant.UnbindVolume(ctx, &metav1.UnbindVolumeRequest{Volume: naa}))(t)

		once := metadata.AppendToOutgoingContext(ctx, "ashlar-request", "delete-1")
		for range 2 { // the retry finds no volume
			if r := must(tenant.DeleteVolume(once, &metav1.DeleteVolumeRequest{Name: naa}))(t); r.GetId() == 0 {
				t.Errorf("deleted: %v", r)
			}
		}
		must(tenant.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Deleted: naa}))(t)
	})
}

// TestLimitedUserRecord: a new token keeps the limits, and a new quota keeps the token.
func TestLimitedUserRecord(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTenancy(t)
		ctx := t.Context()
		for want, r := range map[string]*metav1.CreateUserRequest{
			"add --prefix":          {Name: "u", Role: "operator", Quota: 1 << 30},
			"not a valid prefix":    {Name: "u", Role: "operator", Prefix: "naa:"},
			"cannot be limited":     {Name: "u", Role: "admin", Prefix: "u-"},
			"remove the user first": {Name: "tenant", Role: "admin", Replace: true},
		} {
			if _, err := c.root.Trust().CreateUser(ctx, r); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%v: %v", r, err)
			}
		}
		c.tenant = c.user(&metav1.CreateUserRequest{Name: "tenant", Role: "operator", Replace: true})
		c.create(c.tenant, "t-a")
		u := must(c.tenant.Trust().ShowCaller(ctx, &metav1.ShowCallerRequest{}))(t)
		u.CreatedUnixMs = 0
		if !proto.Equal(u, &metav1.User{Name: "tenant", Role: "operator", Prefix: "t-", Quota: 4 << 20, Provisioned: 1 << 20}) {
			t.Errorf("the caller: %v", u)
		}
		grow := func(ctx context.Context, by *metaclient.Client, size uint64) error {
			_, err := by.Admin().ResizeVolume(ctx, &metav1.ResizeVolumeRequest{Name: "t-a", Size: size})
			return err
		}
		wantCode(t, grow(ctx, c.tenant, 5<<20), codes.ResourceExhausted, "ashlar user quota tenant 1GiB")
		_, err := c.tenant.Trust().SetQuota(ctx, &metav1.SetQuotaRequest{Name: "tenant"})
		wantCode(t, err, codes.PermissionDenied, "")
		must(c.root.Trust().SetQuota(ctx, &metav1.SetQuotaRequest{Name: "tenant", Quota: 5 << 20}))(t)
		if err := cmp.Or(grow(ctx, c.tenant, 5<<20), grow(ctx, c.root, 6<<20)); err != nil {
			t.Error(err)
		}
		viewer := c.user(&metav1.CreateUserRequest{Name: "viewer", Role: "viewer", Prefix: "t-", Existing: true})
		wantCode(t, grow(ctx, viewer, 7<<20), codes.PermissionDenied, "has the role viewer")
	})
}
