//go:build e2e

package machines

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

// build is a file that can be installed as ashlar.
type build struct{ path, version string }

func buildAt(t *testing.T, path string) build {
	t.Helper()
	out, err := exec.Command(path, "version", "-o", "json").Output()
	e2e.Must(t, err)
	var v struct{ Version string }
	e2e.Must(t, json.Unmarshal(out, &v))
	return build{path, v.Version}
}

// program is the path of the site's copy of the program under test. Machines have hard links to it.
func (s *site) program() string { return filepath.Join(s.dir, "ashlar") }

func (s *site) current() build { return buildAt(s.t, s.program()) }

// previousCommit is that of the previous release, from which a cluster upgrades while it runs.
const previousCommit = "a51288fb"

// downloadReleaseModules fetches the Go modules of the releases that the tests build, because the tests have no network. If it fails, the
// build of the release says what is missing.
func downloadReleaseModules() {
	const script = `cd "$(mktemp -d)" && trap 'rm -r "$PWD"' EXIT && git -C "$OLDPWD/../.." archive "$0" go.mod go.sum | tar -x && go mod download`
	for _, commit := range []string{previousCommit, tooOldCommit} {
		if out, err := exec.Command("bash", "-o", "pipefail", "-c", script, commit).CombinedOutput(); err != nil {
			fmt.Fprintf(os.Stderr, "machines: cannot download the modules of commit %s: %v\n%s", commit, err, out)
		}
	}
}

// releaseProgram builds the program of a commit, unless an environment variable names it. With -trimpath, a second
// build comes from the cache.
func releaseProgram(t *testing.T, commit, variable string) string {
	if path := os.Getenv(variable); path != "" {
		return path
	}
	dir := t.TempDir()
	system(t, "bash", "-o", "pipefail", "-c", `git -C ../.. archive "$1" | tar -x -C "$0" && cd "$0" && go build -trimpath -o ashlar ./cmd/ashlar`, dir, commit)
	return filepath.Join(dir, "ashlar")
}

// release returns an earlier release; see releaseProgram.
func (s *site) release(commit, variable string) build {
	s.withoutProxy = true
	path := filepath.Join(s.dir, "ashlar-"+commit)
	system(s.t, "cp", releaseProgram(s.t, commit, variable), path) // machines need hard links
	return buildAt(s.t, path)
}

// variant returns a copy of the program under test whose version has a mark, which is a letter after f. It also replaces
// pairs of texts of equal length. That is much faster than another link.
func (s *site) variant(mark string, replacements ...string) build {
	s.t.Helper()
	old := s.current()
	content, err := os.ReadFile(old.path)
	e2e.Must(s.t, err)
	literal := old.version
	if _, commit, ok := strings.Cut(literal, "+g"); ok {
		literal = strings.TrimSuffix(commit, ".dirty")
	}
	for all := append(replacements, literal, literal[:len(literal)-1]+mark); len(all) > 0; all = all[2:] {
		if !bytes.Contains(content, []byte(all[0])) {
			s.t.Fatalf("the program does not contain %q", all[0])
		}
		content = bytes.ReplaceAll(content, []byte(all[0]), []byte(all[1]))
	}
	path := filepath.Join(s.dir, "ashlar-"+mark)
	e2e.Must(s.t, os.WriteFile(path, content, 0o755))
	var b build
	eventually(s.t, "the new file", func() error { // a concurrent fork may still have it open for writing
		return exec.Command(path, "version").Run()
	})
	b = buildAt(s.t, path)
	if b.version == old.version {
		s.t.Fatalf("the copy has version %s too", b.version)
	}
	return b
}

// install replaces the program on machines, as a package does: atomically, and without a restart.
func install(b build, machines ...*machine) {
	for _, m := range machines {
		m.t.Helper()
		path := filepath.Join(m.dir, "bin", "ashlar")
		e2e.Must(m.t, os.MkdirAll(filepath.Dir(path), 0o755))
		system(m.t, "sh", "-c", `[ "$0" -ef "$1" ] || { ln -L "$0" "$1.new" && mv "$1.new" "$1"; }`, b.path, path)
	}
}

// processes is a shell command that lists the /proc directories of the daemons that match a pattern.
func processes(pattern string) string {
	return `grep -laE '^[^ ]*ashlar.(` + pattern + `)' /proc/[0-9]*/cmdline 2>/dev/null | xargs -r dirname`
}

// killDaemon kills the machine's daemon of a role.
func (m *machine) killDaemon(role string) {
	m.t.Helper()
	m.retry("p=$(" + processes(role) + "); kill -9 ${p#/proc/}")
}

// checkRuns checks that the supervisor and all daemons of the machines run a build.
func checkRuns(b build, machines ...*machine) {
	for _, m := range machines {
		m.t.Helper()
		daemons := []string{"machine.run.($|--config)", "etcd", "metaserver"}
		if !m.witness {
			daemons = append(daemons, "chunkserver", "gateway", "worker", "console")
		}
		for _, daemon := range daemons {
			m.run(`test "$(` + processes(daemon) + ` | head -1)/exe" -ef ` + b.path)
		}
	}
}
