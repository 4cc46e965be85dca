package cli_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/contexts"
	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
	"github.com/ashlar-storage/ashlar/internal/testsupport/transcript"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// These tests check what a transcript cannot show.

// onlyMetaserver starts the cheapest cluster.
const onlyMetaserver = "cluster metaservers=1 chunkservers=0 gateways=0 workers=0"

func writeFile(t *testing.T, path string, content []byte) {
	t.Helper()
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
}

// TestSecretsReachTheGateway: a host logs in with each secret, without the line ending of its file.
func TestSecretsReachTheGateway(t *testing.T) {
	t.Parallel()
	const target, host = "iqn.2026-01.x:t", "iqn.2026-01.x:h"
	transcript.Test(t, "cluster small open workers=0", func(t *testing.T, s *transcript.Script) {
		for name, text := range map[string]string{"new": "0123456789ab\r\n", "old": "0123456789cd\n", "mutual": "ba9876543210"} {
			writeFile(t, filepath.Join(s.Dir, name), []byte(text))
		}
		s.Must("ashlar volume create v --size 1GiB")
		s.Must("ashlar target create %s", target)
		s.Must("ashlar target map %s --lun 0 --volume v", target)
		s.Must("ashlar target allow %s --initiator %s --chap-user u --chap-secret-file $DIR/new --chap-old-secret-file $DIR/old "+
			"--mutual-user m --mutual-secret-file $DIR/mutual", target, host)
		for secret, valid := range map[string]bool{"0123456789ab": true, "0123456789cd": true, "0123456789ef": false} {
			login := wire.Login{Target: target, Initiator: host, User: "u", Secret: secret, MutualSecret: "ba9876543210"}
			h, err := wire.Open(t.Context(), s.Cluster().Gateways[0].Address, login)
			if (err == nil) != valid {
				t.Errorf("with the secret %s: %v", secret, err)
			}
			if err == nil {
				h.Close()
			}
		}
	})
}

// TestErrorKeepsItsCode: the advice in an error does not hide its cause.
func TestErrorKeepsItsCode(t *testing.T) {
	t.Parallel()
	transcript.Test(t, onlyMetaserver, func(t *testing.T, s *transcript.Script) {
		if r := s.Do("ashlar volume delete v"); status.Code(r.Err) != codes.NotFound {
			t.Errorf("got %v", r.Err)
		}
		s.Must("isolate meta-1")
		if r := s.Do("ashlar volume delete v --timeout 3s"); status.Code(r.Err) != codes.DeadlineExceeded {
			t.Errorf("got %v", r.Err)
		}
	})
}

// TestContextLearnsAddresses: the cluster's list replaces its previous one, and an address of the user stays.
func TestContextLearnsAddresses(t *testing.T) {
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	const tunnel, moved = "10.0.9.1:7400", "10.0.9.2:7400"
	transcript.Test(t, "cluster metaservers=2 chunkservers=0 gateways=0 workers=0", func(t *testing.T, s *transcript.Script) {
		token, err := trust.ParseInvitation(s.Must("ashlar user create anna --role viewer"))
		if err != nil {
			t.Fatal(err)
		}
		addresses := s.Cluster().MetaAddresses()
		token.Metaservers = []string{moved, addresses[0], tunnel}
		err = contexts.Update(func(f *contexts.File) error {
			f.Set("c", token)
			f.SetListed("c", []string{moved, addresses[0]})
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		s.Must("wait 1m ashlar pool list --context c")
		f, err := contexts.Load()
		if err != nil || !slices.Equal(f.Contexts["c"].Metaservers, append([]string{tunnel}, addresses...)) {
			t.Errorf("%+v, %v", f, err)
		}
	})
}

// TestRestoreAtStoredAddressNeedsTLS: in a mixed cluster, a stored address now belongs to an open cluster. The backup goes
// there only if --meta names it.
func TestRestoreAtStoredAddressNeedsTLS(t *testing.T) {
	t.Parallel()
	transcript.Test(t, onlyMetaserver, func(t *testing.T, s *transcript.Script) {
		s.Must("%s open name=other", onlyMetaserver)
		s.Must("on other ashlar cluster status -o json | json cluster_id | set OTHER")
		s.Must("ashlar cluster set access mixed")
		s.Must("ashlar metadata backup $DIR/records")
		dir := s.Cluster().Machines[0].IdentityDir
		s.Cluster().Await("the machine's copy of the setting", time.Minute, func() error {
			identity, err := trust.OpenAnonymous(dir)
			if err == nil && identity.State().GetAccess() != metav1.Access_ACCESS_MIXED {
				return errors.New("the cluster is still closed")
			}
			return err
		})
		s.Must("stop meta-1")
		other := s.Named("other").MetaAddresses()
		if err := trust.AddMetaservers(dir, other); err != nil {
			t.Fatal(err)
		}
		if r := s.Do("ashlar recover --yes --metadata-file $DIR/records --timeout 3s"); !strings.Contains(r.Stderr, "nothing was changed") {
			t.Errorf("at the stored addresses: %s", r.Output)
		}
		s.Must("on other ashlar cluster status | grep $OTHER")
		s.Must("ashlar recover --yes --metadata-file $DIR/records --meta %s", other[0])
	})
}
