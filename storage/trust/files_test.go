package trust_test

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/trust/trusttest"
)

// TestOwner: the files that root writes belong to the user of the daemons, to whom the directory above belongs.
func TestOwner(t *testing.T) {
	testenv.Need(t, testenv.Root)
	const user = 1234
	above := t.TempDir()
	if err := os.Chown(above, user, user); err != nil {
		t.Fatal(err)
	}
	c := trusttest.New(t, metav1.Access_ACCESS_MIXED)
	r, err := trust.NewRequest("a")
	if err != nil {
		t.Fatal(err)
	}
	der, err := c.Authority.Sign(r.GetRequest(), trust.Machine{ID: trust.NewID(), Name: "a", Roles: trust.Roles}, c.ID, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(above, "lib", "identity")
	if err := r.Save(dir, &metav1.JoinReply{Certificate: der, Trust: c.State, SealKey: make([]byte, trust.SealKeySize)}); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"..", ".", "machine.pem", "trust.json", "seal.key", "LOCK"} {
		info, err := os.Stat(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		if s := info.Sys().(*syscall.Stat_t); s.Uid != user || s.Gid != user {
			t.Errorf("%s belongs to %d:%d", name, s.Uid, s.Gid)
		}
		if secret := name == "machine.pem" || name == "seal.key"; secret && info.Mode().Perm() != 0o600 {
			t.Errorf("%s has the mode %v", name, info.Mode())
		}
	}
}
