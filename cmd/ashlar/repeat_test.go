package main

import (
	"bytes"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/ashlar-storage/ashlar/internal/admin/cli"
)

// listUsage matches the help of a flag that takes a list.
var listUsage = regexp.MustCompile("`[^`]*,[^`]*`|`(RULES|KINDS|TERMS|ROLES|OPTIONS|NAMES)`|\\[,|comma|repeat(ed|able)")

func TestEveryListFlagAppends(t *testing.T) {
	lists := 0
	var visit func(*cobra.Command)
	visit = func(c *cobra.Command) {
		c.Flags().VisitAll(func(f *pflag.Flag) {
			if f.Value.Type() == "bool" || !listUsage.MatchString(strings.ReplaceAll(f.Usage, "command", "")) {
				return
			}
			lists++
			if !cli.FlagAppends(f) {
				t.Errorf("%s --%s takes a list, but keeps only its last value: define it with cli.ListFlag", c.CommandPath(), f.Name)
			}
		})
		for _, sub := range c.Commands() {
			visit(sub)
		}
	}
	visit(newRoot())
	if lists == 0 {
		t.Error("no flag takes a list")
	}
}

func TestRepeatedFlags(t *testing.T) {
	t.Setenv(cli.MetaEnv, "default:1")
	for _, test := range []struct {
		line, flag, want string
		warns            bool
	}{
		{"volume snapshot schedule db --every 1h --keep 24h --keep 7d,4w --keep=12mo", "keep", "24h,7d,4w,12mo", false},
		{"cluster notify add mail --email a@example.com --email b@example.com", "email", "a@example.com,b@example.com", false},
		{"volume list -l a=1 --selector b", "selector", "a=1,b", false},
		{"volume list", "meta", "default:1", false},
		{"volume list --meta a:1 --meta b:1", "meta", "a:1,b:1", false},
		{"volume create a --pool ssd --size 1G --pool hdd --pool nvme", "pool", "nvme", true},
		{"volume create a --pool ssd --size 1G --pool ssd", "pool", "ssd", false},
		{"volume list -o table --output json", "output", "json", true},
		{"dev --dir a --dir b", "dir", "b", true},
	} {
		root := newRoot()
		args := strings.Fields(test.line)
		var stdout, stderr bytes.Buffer
		root.SetOut(&stdout)
		root.SetErr(&stderr)
		cli.WarnOfDroppedValues(root, args)
		c, rest, err := root.Find(args)
		if err != nil {
			t.Fatal(err)
		}
		if err := c.ParseFlags(rest); err != nil {
			t.Fatal(err)
		}
		if got := c.Flag(test.flag).Value.String(); got != test.want {
			t.Errorf("%s: --%s is %q, want %q", test.line, test.flag, got, test.want)
		}
		want := ""
		if test.warns {
			want = "Warning: --" + test.flag + " takes one value, but has several. Only the last one is used.\n"
		}
		if stderr.String() != want || stdout.Len() > 0 {
			t.Errorf("%s: stdout %q, stderr %q, want %q", test.line, &stdout, &stderr, want)
		}
	}
}
