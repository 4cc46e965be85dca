package main

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// TestAnsible runs the manual's playbook with the manual's site file. Only the repository's directory differs.
func TestAnsible(t *testing.T) {
	testenv.Slow(t)
	testenv.Need(t, "ansible-playbook")
	t.Parallel()
	blocks := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllStringSubmatch(readText(t, "../../docs/site-file.md"), -1)
	if len(blocks) != 2 {
		t.Fatalf("the page has %d blocks of YAML, not a site file and a playbook", len(blocks))
	}
	dir := cloneWithProgram(t)
	write := func(name, text string) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("site.yaml", strings.ReplaceAll(blocks[0][1], "/mnt/backups/ashlar", filepath.Join(dir, "backups")))
	write("play.yaml", blocks[1][1])
	ctx, cancel := context.WithTimeout(t.Context(), keptTimeout)
	t.Cleanup(cancel)
	cluster := startKept(ctx, t, filepath.Join(dir, "ashlar-data"), nil)

	play := func(want string, flags ...string) {
		t.Helper()
		c := exec.CommandContext(ctx, "ansible-playbook", append(flags, filepath.Join(dir, "play.yaml"))...)
		c.Env = append(c.Environ(), asProgram+"=1", "ASHLAR_META="+cluster.Meta, "CHAT_URL=http://127.0.0.1:1/hook", "LC_ALL=C.UTF-8",
			"ASHLAR_IDENTITY_DIR="+filepath.Join(cluster.Dir, "identity"),
			"PATH="+filepath.Join(dir, "bin")+":"+os.Getenv("PATH"), "ANSIBLE_HOME="+dir, "ANSIBLE_REMOTE_TEMP="+dir)
		if out, err := c.CombinedOutput(); !regexp.MustCompile(want).Match(out) {
			t.Fatalf("ansible-playbook %s does not report %s: %v\n%s", flags, want, err, out)
		}
	}
	play("ok=1 +changed=1 .*failed=0", "--check")
	play("ok=1 +changed=1 .*failed=0")
	play("ok=1 +changed=0 .*failed=0")
	write("site.yaml", "volumes: {db: {size: 1MiB}}\n")
	play("(?s)cannot shrink.*failed=1")
}
