package cli

import (
	"cmp"
	"io"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/ashlar-storage/ashlar/internal/machine/setup"
)

// TestSetupFlags: a command line with an unset shell variable does not create a second cluster. The test stops before
// package setup, which would change this machine.
func TestSetupFlags(t *testing.T) {
	for line, want := range map[string]string{
		"--join= --disk /srv/d1":      "--join is empty",
		"--join --disk /srv/d1":       "--join lacks its token",
		"--join - --disk /srv/d1":     `a token begins with "ashlar1."`,
		"--join ashlar1.YWJj":         "the token is incomplete",
		"--disk /srv/d1 --disk=":      "--disk is empty",
		"--etcd= --disk /srv/d1":      "--etcd is empty",
		"--etcd https://u:p@h:2379":   "use --etcd-user and --etcd-password-file",
		"--reset --disk /srv/d1":      "--reset cannot be combined with --disk",
		"--meta 10.0.0.1 --join text": "expected HOST:PORT",
	} {
		var o setup.Options
		var f setupFlags
		flags := pflag.NewFlagSet("setup", pflag.ContinueOnError)
		f.add(flags, &o)
		err := cmp.Or(flags.Parse(strings.Fields(line)), checkSetupFlags(flags, &o), f.readToken(t.Context(), &o, strings.NewReader("")))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", line, err, want)
		}
	}
}

func TestAsker(t *testing.T) {
	ask := asker(strings.NewReader("\n\n new \n"), io.Discard)
	for _, c := range [][2]string{{"m1", "m1"}, {"", "new"}} {
		if answer, err := ask(t.Context(), "question", c[0]); err != nil || answer != c[1] {
			t.Errorf("got %q, %v; want %q", answer, err, c[1])
		}
	}
	if answer, err := ask(t.Context(), "question", "m1"); err == nil {
		t.Errorf("the end of the input is taken for %q", answer)
	}
}
