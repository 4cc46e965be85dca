package cli_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/transcript"
)

// TestScriptHasOneSecret: each host's file is private and has no other host's secret, and no call returns several.
func TestScriptHasOneSecret(t *testing.T) {
	t.Parallel()
	transcript.Test(t, "cluster small open workers=0", func(t *testing.T, s *transcript.Script) {
		s.Must("ashlar target create g --host a=iqn.2026-01.x:a --host iqn.2026-01.x:b:c --host iqn.2026-01.x:b_c")
		show := func(host string) (*metav1.ShowHostSecretsReply, error) {
			return s.Cluster().Admin.ShowHostSecrets(t.Context(), &metav1.ShowHostSecretsRequest{Iqn: "g", Host: host})
		}
		if r, err := show(""); status.Code(err) != codes.InvalidArgument {
			t.Errorf("without a host: %v, %v", r, err)
		}
		files := map[string]string{"iqn.2026-01.x:a": "a", "iqn.2026-01.x:b:c": "iqn.2026-01.x_b_c", "iqn.2026-01.x:b_c": "_iqn.2026-01.x_b_c"}
		for system, suffix := range map[string]string{"linux": ".sh", "esxi": ".sh", "windows": ".ps1"} {
			dir := t.TempDir()
			printed := s.Must("ashlar target script g --system %s --dir %s -o json", system, dir)
			for host := range files {
				r, err := show(host)
				if err != nil {
					t.Fatal(err)
				}
				secret := r.GetInitiators()[0].GetChapSecret()
				if strings.Contains(printed, secret) {
					t.Errorf("%s: the output has the secret of %s", system, host)
				}
				for owner, name := range files {
					file := filepath.Join(dir, name+suffix)
					text, err := os.ReadFile(file)
					if err != nil || strings.Contains(string(text), secret) != (owner == host) {
						t.Errorf("%s: the secret of %s and the script of %s: %v", system, host, owner, err)
					}
					if info, err := os.Stat(file); err != nil || info.Mode() != 0o600 {
						t.Errorf("%s: %v, %v", file, info, err)
					}
				}
			}
		}
	})
}
