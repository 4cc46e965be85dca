package metaserver_test

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestTickets: a ticket is for one import, and ends with it and with its owner's permission.
func TestTickets(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Config{Chunkservers: 1})
		ctx := t.Context()
		root := c.Client.Trust()
		machine := c.Client
		must(root.SetTrust(ctx, &metav1.SetTrustRequest{Access: metav1.Access_ACCESS_MIXED.Enum()}))(t)
		volume := must(machine.Admin().BeginImport(ctx, &metav1.CreateVolumeRequest{Name: "golden", Size: 1 << 30}))(t).GetId()
		q := &metav1.OpenTransferRequest{VolumeId: volume}
		if a := must(machine.Admin().OpenTransfer(ctx, q))(t); len(a.GetWorkers())+len(a.GetTicket()) > 0 {
			t.Errorf("without workers: %v", a)
		}
		worker := c.AddWorker(c.Machines[0])
		open := func(admin metav1.AdminClient) []byte {
			a := must(admin.OpenTransfer(ctx, q))(t)
			if !slices.Equal(a.GetWorkers(), []string{worker.Address}) {
				t.Fatalf("workers %q", a.GetWorkers())
			}
			return a.GetTicket()
		}
		resolve := func(ticket []byte, refusal string) *metav1.WriteGrant {
			t.Helper()
			a := must(machine.Node().ResolveTransfer(ctx, &metav1.ResolveTransferRequest{Ticket: ticket, Grant: true}))(t)
			if !strings.Contains(a.GetRefusal(), refusal) || (refusal == "") != (a.GetVolume().GetVolume() == volume) {
				t.Fatalf("%v, want the refusal %q", a, refusal)
			}
			return a.GetGrant()
		}
		olga := userOf(t, root, c.meta.Address, "olga", "operator").Admin()
		ofOlga := open(olga)
		ofOtto := open(userOf(t, root, c.meta.Address, "otto", "operator").Admin())
		ofRoot := open(machine.Admin())
		ofNobody := open(dial(t, c.meta.Address).Admin())
		open(olga)
		if got := auditOf(t, root, "olga"); len(got) != 1 || !strings.Contains(got[0], `"volume_name":"golden"`) {
			t.Errorf("audit entries %q", got)
		}
		if a, b := resolve(ofOlga, ""), resolve(ofOlga, ""); a.GetEpoch() == b.GetEpoch() || !layout.InitiatorID(a.GetInitiator()).Bulk() {
			t.Errorf("grants %v and %v", a, b)
		}
		resolve([]byte("guess"), "has expired")
		_, err := userOf(t, root, c.meta.Address, "victor", "viewer").Admin().OpenTransfer(ctx, q)
		wantCode(t, err, codes.PermissionDenied, "operator")
		_, err = olga.OpenTransfer(ctx, &metav1.OpenTransferRequest{VolumeId: volume, Cut: 99})
		wantCode(t, err, codes.NotFound, "snapshot")

		must(root.RemoveUser(ctx, &metav1.RemoveUserRequest{Name: "olga"}))(t)
		resolve(ofOlga, "no longer has the permission")
		resolve(ofOtto, "")
		must(root.CreateUser(ctx, &metav1.CreateUserRequest{Name: "otto", Role: "viewer", Replace: true}))(t)
		resolve(ofOtto, "no longer has the permission")
		resolve(ofNobody, "")
		must(root.SetTrust(ctx, &metav1.SetTrustRequest{Access: metav1.Access_ACCESS_CLOSED.Enum(), Force: true}))(t)
		resolve(ofNobody, "no longer has the permission")
		resolve(ofRoot, "")
		must(machine.Admin().DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: "golden", Now: true}))(t)
		resolve(ofRoot, "deleted")
	})
}
