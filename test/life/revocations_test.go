package life

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/transcript"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const oldPassword = "the password before the backup"

// revoking is a cluster whose access is withdrawn after a metadata backup.
type revoking struct {
	*transcript.Script
	t *testing.T
	// clients have the first token of each user.
	clients map[string]*metaclient.Client
}

func (r *revoking) check(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *revoking) addUser(name string) {
	invitation, err := trust.ParseInvitation(strings.TrimSpace(r.Must("ashlar user create %s --role operator", name)))
	r.check(err)
	r.clients[name] = r.Cluster().Dial(trust.User(invitation))
}

func (r *revoking) setPassword(user, password string) {
	_, err := r.Cluster().Client.Trust().SetPassword(r.t.Context(), &metav1.SetPasswordRequest{Name: user, Secret: password})
	r.check(err)
}

// tokenWorks reports whether a user's first token is accepted within a moment.
func (r *revoking) tokenWorks(user string) bool {
	ctx, cancel := context.WithTimeout(r.t.Context(), 300*time.Millisecond)
	defer cancel()
	_, err := r.clients[user].Admin().ListVolumes(ctx, &metav1.ListVolumesRequest{})
	return err == nil
}

func (r *revoking) signIn(user string) error {
	ctx, cancel := context.WithTimeout(r.t.Context(), 300*time.Millisecond)
	defer cancel()
	_, err := r.Cluster().Client.Trust().SignIn(ctx, &metav1.SignInRequest{Name: user, Secret: oldPassword})
	return err
}

// watch checks for some time that no revoked token works.
func (r *revoking) watch(lasts time.Duration) {
	r.t.Helper()
	for start := time.Now(); time.Since(start) < lasts; time.Sleep(100 * time.Millisecond) {
		for _, user := range []string{"removed", "demoted"} {
			if r.tokenWorks(user) {
				r.t.Fatalf("the revoked token of user %s works", user)
			}
		}
	}
}

// saveIdentity returns a function that gives a machine its present system disk back.
func (r *revoking) saveIdentity(m *testcluster.Machine) (revert func()) {
	entries, err := os.ReadDir(m.IdentityDir)
	r.check(err)
	files := map[string][]byte{}
	for _, entry := range entries {
		name := filepath.Join(m.IdentityDir, entry.Name())
		files[name], err = os.ReadFile(name)
		r.check(err)
	}
	return func() {
		for name, content := range files {
			r.check(os.WriteFile(name, content, 0o600))
		}
	}
}

// TestRevocationsSurviveRestore: neither the restored metadata nor the machine that restores it knows of the revocations. Only
// two data disks do, or only the system disk of a gateway.
func TestRevocationsSurviveRestore(t *testing.T) {
	t.Parallel()
	seeds := uint64(8)
	if testing.Short() {
		seeds = 2
	}
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			transcript.Test(t, "cluster small gateways=0 workers=0", func(t *testing.T, s *transcript.Script) {
				r := &revoking{Script: s, t: t, clients: map[string]*metaclient.Client{}}
				r.run(rand.New(rand.NewPCG(seed, 0)), seed%2 == 0)
			})
		})
	}
}

func (r *revoking) run(rng *rand.Rand, dataDisksKnow bool) {
	c := r.Cluster()
	retired := c.AddMachine()
	gateway := c.AddGateway(c.AddMachine())
	for _, name := range []string{"kept", "removed", "demoted"} {
		r.addUser(name)
	}
	r.setPassword("kept", oldPassword)
	r.Must("sleep 2s")
	r.Must("ashlar metadata backup $DIR/old")

	var reverts []func()
	for _, m := range c.Machines {
		if dataDisksKnow || m != gateway.Machine {
			reverts = append(reverts, r.saveIdentity(m))
		}
	}
	r.Must("stop chunkserver-1")
	if !dataDisksKnow {
		r.Must("stop chunkserver-2 chunkserver-3")
	}
	r.Must("ashlar user remove removed")
	r.Must("ashlar user create demoted --role viewer --replace")
	r.setPassword("kept", "the password after the backup")
	r.Must("wait 1m ashlar machine remove %s --yes", retired.Name)
	r.Must("sleep 3s")

	for _, d := range c.Daemons() {
		d.Kill()
	}
	for _, revert := range reverts {
		revert()
	}
	r.Must("wipe etcd")
	r.Must("start etcd meta-1 chunkserver-1")
	r.Must("wait 1m ashlar recover --yes --metadata-file $DIR/old --older")

	// One disk of three proves nothing, however long the others take. Root and new users do not wait for them.
	r.Must("wait 1m ashlar user list | grep removed")
	r.addUser("new")
	r.watch(time.Duration(1+rng.IntN(10)) * time.Second)
	if !r.tokenWorks("new") {
		r.t.Fatal("a token from after the restore is refused")
	}
	if r.signIn("kept") == nil {
		r.t.Fatal("the revoked password works")
	}
	if rng.IntN(2) == 0 {
		r.Must("kill meta-1")
		r.Must("start meta-1")
		r.Must("wait 1m ashlar user list")
		r.watch(time.Second)
	}

	if !dataDisksKnow {
		r.Must("start gateway-1")
		r.watch(3 * time.Second)
	}
	r.Must("start chunkserver-%d", 2+rng.IntN(2))
	r.watch(5 * time.Second)
	if !r.tokenWorks("kept") {
		r.t.Fatal("a valid token is refused, although most disks are back")
	}
	if err := r.signIn("kept"); status.Code(err) != codes.Unauthenticated {
		r.t.Fatalf("the revoked password works or waits: %v", err)
	}
	if strings.Contains(r.Must("ashlar machine list"), retired.Name) {
		r.t.Fatal("the revoked machine is back")
	}
	r.Must("ashlar status --verbose | grep 'removed users demoted'")
}

// TestTokensAfterLostDisks: if the disks that a restore waits for are lost, the status names the ways out, and they work.
func TestTokensAfterLostDisks(t *testing.T) {
	t.Parallel()
	for name, settings := range map[string]string{"one replica": "metaserver.replicas=1", "two replicas": "two-replicas"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			transcript.Test(t, "cluster small gateways=0 workers=0 chunkservers=2 "+settings, func(t *testing.T, s *transcript.Script) {
				r := &revoking{Script: s, t: t, clients: map[string]*metaclient.Client{}}
				r.addUser("driver")
				r.Must("ashlar volume create db --size 1GiB")
				r.Must("sleep 5s")
				r.Must("ashlar metadata backup $DIR/old")
				r.Must("kill meta-1 chunkserver-2")
				r.Must("wipe etcd")
				r.Must("start etcd meta-1")
				r.Must("wait 1m ashlar recover --yes --metadata-file $DIR/old --older")

				r.Must("ashlar status | grep 'a salvage ends the wait.*new tokens'")
				r.addUser("new")
				if r.tokenWorks("driver") || !r.tokenWorks("new") {
					t.Fatal("only the new token should work")
				}
				r.Must("wait 1m ashlar cluster salvage --lost 2 --apply --yes")
				r.Must("sleep 5s")
				if !r.tokenWorks("driver") {
					t.Fatal("a valid token is refused after the salvage")
				}
			})
		})
	}
}
