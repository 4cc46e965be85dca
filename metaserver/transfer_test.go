package metaserver

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testcluster/testetcd"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// TestTickets: a ticket is for one import, and ends with it and with its owner's permission.
func TestTickets(t *testing.T) {
	virtual(t, func(t *testing.T, _ *testetcd.Etcd) {
		cfg, w := testConfig("tickets"), newWorld(t, nil)
		cfg.SealKeyFile = filepath.Join(t.TempDir(), "key")
		if err := os.WriteFile(cfg.SealKeyFile, []byte(sealKey), 0o600); err != nil {
			t.Fatal(err)
		}
		id, dir := identity(t)
		d := start(t, cfg, Options{Identity: id, Raiser: w})
		ctx, root := t.Context(), found(t, d, dir)
		machine := dialAs(t, id, d.address)
		w.client = machine
		for i := range byte(3) {
			w.add(i+1, string('a'+rune(i)))
		}
		eventually(t, "copysets with leaders", func() bool { return serving(t, machine.Admin()) >= 4 })
		volume := must(machine.Admin().BeginImport(ctx, &metav1.CreateVolumeRequest{Name: "golden", Size: 1 << 30}))(t).GetId()
		q := &metav1.OpenTransferRequest{VolumeId: volume}
		if a := must(machine.Admin().OpenTransfer(ctx, q))(t); len(a.GetWorkers())+len(a.GetTicket()) > 0 {
			t.Errorf("without workers: %v", a)
		}
		open := func(admin metav1.AdminClient) []byte {
			must(machine.Node().ReportWorker(ctx, &metav1.ReportWorkerRequest{Worker: &metav1.WorkerIdentity{Name: "w", Run: 1, Address: "127.0.0.1:1", Level: uint32(level.Newest)}}))(t)
			a := must(admin.OpenTransfer(ctx, q))(t)
			if !slices.Equal(a.GetWorkers(), []string{"127.0.0.1:1"}) {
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
		olga := userOf(t, root, d, "olga", "operator").Admin()
		ofOlga, ofOtto, ofRoot, ofNobody := open(olga), open(userOf(t, root, d, "otto", "operator").Admin()), open(machine.Admin()), open(dial(t, d.address).Admin())
		open(olga)
		if got := auditOf(t, root, "olga"); len(got) != 1 || !strings.Contains(got[0], `"volume_name":"golden"`) {
			t.Errorf("audit entries %q", got)
		}
		if a, b := resolve(ofOlga, ""), resolve(ofOlga, ""); a.GetEpoch() == b.GetEpoch() || !layout.InitiatorID(a.GetInitiator()).Bulk() {
			t.Errorf("grants %v and %v", a, b)
		}
		resolve([]byte("guess"), "has expired")
		_, err := userOf(t, root, d, "victor", "viewer").Admin().OpenTransfer(ctx, q)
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
