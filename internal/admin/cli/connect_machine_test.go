package cli

import (
	"fmt"
	"io/fs"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/contexts"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/trust/trusttest"
)

// TestCallerOnJoinedMachine: where a command goes without --meta, and what a caller without credentials is told.
func TestCallerOnJoinedMachine(t *testing.T) {
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	t.Setenv(MetaEnv, "")
	t.Setenv(contexts.Env, "")
	for _, tc := range []struct {
		access     metav1.Access
		role       trust.Role
		flag, want string
	}{
		{metav1.Access_ACCESS_CLOSED, trust.Metaserver, "", `"machine-1" at [stored:1]`},
		{metav1.Access_ACCESS_CLOSED, trust.Metaserver, "--meta=given:1", `"machine-1" at [given:1]`},
		{metav1.Access_ACCESS_CLOSED, trust.Gateway, "", "run the command on a metaserver's machine, or get a token"},
		{metav1.Access_ACCESS_CLOSED, trust.Gateway, "--meta=given:1", `"" at [given:1]`},
		{metav1.Access_ACCESS_MIXED, trust.Gateway, "", `"" at [stored:1]`},
	} {
		dir := trusttest.New(t, tc.access).Dir(t, time.Now(), tc.role)
		t.Setenv(identityEnv, dir)
		c := newCommand("list", "", nil, nil)
		if err := trust.AddMetaservers(dir, []string{"stored:1"}); err != nil || c.ParseFlags(strings.Fields(tc.flag)) != nil {
			t.Fatal(err)
		}
		w, err := callerOf(c)
		got := fmt.Sprint(err)
		if err == nil {
			client, _ := w.dial()
			got = fmt.Sprintf("%q at %v", w.id.Machine().Name, client.Addresses())
		}
		if !strings.Contains(got, tc.want) {
			t.Errorf("%+v: %s", tc, got)
		}
		if id, _ := trust.OpenAnonymous(dir); tc.access == metav1.Access_ACCESS_CLOSED && !strings.Contains(fmt.Sprint(checkAnonymous(id, dir, fs.ErrPermission)), "with sudo") {
			t.Errorf("a user who cannot read the certificate gets: %v", checkAnonymous(id, dir, fs.ErrPermission))
		}
	}
}
