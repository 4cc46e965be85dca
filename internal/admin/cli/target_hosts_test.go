package cli_test

import (
	"strings"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/internal/testsupport/transcript"
)

// TestGeneratedSecrets: each host has a secret of its own for all its groups, which only an audited call returns.
func TestGeneratedSecrets(t *testing.T) {
	t.Parallel()
	transcript.Test(t, "cluster small open workers=0", func(t *testing.T, s *transcript.Script) {
		secret := func(group, host string) string {
			t.Helper()
			r, err := s.Cluster().Admin.ShowHostSecrets(t.Context(), &metav1.ShowHostSecretsRequest{Iqn: group, Host: host})
			if err != nil {
				t.Fatal(err)
			}
			return r.GetInitiators()[0].GetChapSecret()
		}
		s.Must("ashlar volume create v --size 1GiB")
		iqn := strings.TrimSpace(s.Must("ashlar target create g --host a=iqn.2026-01.x:a --host b=iqn.2026-01.x:b -o json | json iqn"))
		s.Must("ashlar target map g v")
		a := secret("g", "a")
		if entries := s.Must("ashlar cluster audit"); !strings.Contains(entries, "ShowHostSecrets") || strings.Contains(entries, a) {
			t.Errorf("the audit log is:\n%s", entries)
		}
		if strings.Contains(s.Must("ashlar target show g -o json"), a) {
			t.Error("target show has the secret")
		}
		s.Must("ashlar target allow g --host a --generate-chap")
		s.Must("ashlar target allow g --host renamed=a")
		s.Must("ashlar target create second --host renamed")
		if secret("g", "renamed") != a || secret("second", "renamed") != a {
			t.Error("the host has another secret")
		}
		for _, login := range []wire.Login{{}, {User: "ashlar", Secret: secret("g", "b")}, {User: "ashlar", Secret: a}} {
			login.Target = iqn
			login.Initiator = "iqn.2026-01.x:a"
			h, err := wire.Open(t.Context(), s.Cluster().Gateways[0].Address, login)
			if (err == nil) != (login.Secret == a) {
				t.Errorf("with the secret %q: %v", login.Secret, err)
			}
			if err == nil {
				h.Close()
			}
		}

		s.Must("echo 0123456789ab > $DIR/secret")
		s.Must("ashlar target allow g --initiator iqn.2026-01.x:a --chap-user ashlar --chap-secret-file $DIR/secret")
		if secret("g", "renamed") != "" {
			t.Error("a secret that the user chose is returned")
		}
		b := secret("g", "b")
		s.Must("ashlar target deny g --host b")
		s.Must("ashlar target allow g --host b=iqn.2026-01.x:b --generate-chap")
		if secret("g", "b") == b {
			t.Error("a host that was denied has its old secret")
		}
	})
}

// TestHostNames: sessions, questions and alarms use the readable names.
func TestHostNames(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	transcript.Test(t, "cluster small open workers=0", func(t *testing.T, s *transcript.Script) {
		expect := func(step, want string) {
			t.Helper()
			if r := s.Do(step); !strings.Contains(r.Stdout+r.Stderr, want) {
				t.Errorf("%s: got %s%s, want %q", step, r.Stdout, r.Stderr, want)
			}
		}
		s.Must("ashlar volume create v --size 1GiB")
		s.Must("ashlar volume create w --size 1GiB")
		iqn := strings.TrimSpace(s.Must("ashlar target create g --host one=iqn.2026-01.x:a --host two=iqn.2026-01.x:b " +
			"--host three=iqn.2026-01.x:c --no-chap -o json | json iqn"))
		s.Must("ashlar target map g v w")
		s.Must("ashlar target unmap g v") // hosts use a target without LUN 0
		for _, name := range []string{"iqn.2026-01.x:a", "iqn.2026-01.x:b"} {
			if _, err := s.Cluster().NewHost(initiator.Config{Target: iqn, Name: name, LUN: 1}).WriteAt(make([]byte, 512), 0); err != nil {
				t.Fatal(err)
			}
		}
		s.Must("wait ashlar session list --target g | count | grep ^3$")
		expect("ashlar session list --initiator two | columns HOST INITIATOR | squeeze", "INITIATOR\ntwo iqn.2026-01.x:b\n")
		expect("ashlar target show g | squeeze", "Not logged in: three\n")
		expect("ashlar volume show w", "one through gateway-1")
		expect("ashlar target map g v", "Next, rescan on each host")
		expect("terminal ashlar target unmap g v w", "lose the volume v: one, two. ")
		expect("terminal ashlar target unmap g v w", "they also lose the volumes at the LUNs [1].")
		expect("terminal ashlar target deny g --host one --host two", "lose access to g: two. ")
		expect("ashlar target list | columns LUNS INITIATORS | squeeze", "2 3\n")
		s.Must("kill gateway-1")
		s.Must("wait alarm host-without-path")
		expect("ashlar cluster status | squeeze", "Hosts: one, three, two\n")
		expect("ashlar cluster status -o json", "Host one has lost its")
	})
}
