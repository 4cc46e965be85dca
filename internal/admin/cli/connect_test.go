package cli

import (
	"cmp"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/control/contexts"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/trust/trusttest"
)

// TestCaller: the cluster and the credentials that a command chooses. No token goes to a cluster that was not meant.
func TestCaller(t *testing.T) {
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	dir := trusttest.Closed(t).Dir(t, time.Now(), trust.Metaserver)
	err := contexts.Update(func(f *contexts.File) error {
		f.Set("one", &trust.Invitation{Metaservers: []string{"one:1", "one:2"}, Secret: "1"})
		f.Set("two", &trust.Invitation{Metaservers: []string{"two:1"}, Secret: "2"})
		f.Current = "one"
		return nil
	})
	if info, _ := os.Stat(contexts.Path()); err != nil || info.Mode() != 0o600 {
		t.Fatal(info, err)
	}
	for line, want := range map[string]string{
		"":                                      "one at one:1,one:2",
		"--context=two":                         "two at two:1",
		"ASHLAR_CONTEXT=two ASHLAR_META=one:1":  "two at two:1",
		"--context=two --meta=nat:1":            "two at nat:1",
		"ASHLAR_META=two:1":                     "two at two:1",
		"--meta=open:1":                         "anonymous at open:1",
		"ASHLAR_IDENTITY_DIR=DIR --meta=own:1":  "machine-1 at own:1",
		"ASHLAR_CONTEXT=two --identity-dir=DIR": "machine-1 at " + metaDefault,
		"--identity-dir=":                       "anonymous at " + metaDefault,
		"--identity-dir=DIR/no":                 "has no certificate",
		"--context=three":                       `context "three" not found`,
	} {
		for _, name := range []string{MetaEnv, contexts.Env, identityEnv} {
			t.Setenv(name, "")
		}
		var flags []string
		for _, word := range strings.Fields(strings.ReplaceAll(line, "=DIR", "="+dir)) {
			if name, value, _ := strings.Cut(word, "="); name[0] != '-' {
				t.Setenv(name, value)
			} else {
				flags = append(flags, word)
			}
		}
		c := newCommand("list", "", nil, nil)
		if err := c.ParseFlags(flags); err != nil {
			t.Fatal(err)
		}
		w, err := callerOf(c)
		got := fmt.Sprint(err)
		if err == nil {
			got = cmp.Or(w.id.Machine().Name, w.context, "anonymous") + " at " + w.meta
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: %s, want %s", line, got, want)
		}
	}
}
