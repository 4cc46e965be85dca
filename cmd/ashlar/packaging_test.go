package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"go.yaml.in/yaml/v3"

	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/systemd"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// These tests check the files in packaging/ without building a package. The suite packages installs one in a VM.
const packagingDir = "../../packaging"

func readText(t *testing.T, path ...string) string {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(path...))
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

func writeText(t *testing.T, path, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o755); err != nil {
		t.Fatal(err)
	}
}

// TestPackagingUnit: the unit agrees with the program, and systemd understands all of it.
func TestPackagingUnit(t *testing.T) {
	unit := readText(t, packagingDir, systemd.Unit)
	for _, want := range []string{
		"ExecStart=/usr/bin/ashlar machine run", "ConditionPathExists=" + machine.DefaultFile, "User=" + systemd.User, "Type=notify", "KillMode=mixed",
		"OOMPolicy=continue", "ProtectSystem=strict", "NoNewPrivileges=yes", "AmbientCapabilities=CAP_SYS_NICE",
		"ExecStop=-+/usr/bin/ashlar machine " + machine.BeforeStopCommand().Name(), "NotifyAccess=exec",
	} {
		if !strings.Contains(unit, "\n"+want+"\n") {
			t.Errorf("the unit lacks %s", want)
		}
	}
	for _, m := range regexp.MustCompile(`man:ashlar(\S*)\(1\)`).FindAllStringSubmatch(unit, -1) {
		if _, rest, err := newRoot().Find(strings.Split(m[1], "-")[1:]); err != nil || len(rest) > 0 {
			t.Errorf("%s is not the page of a command", m[0])
		}
	}
	testenv.Need(t, "systemd-analyze")
	file := filepath.Join(t.TempDir(), systemd.Unit)
	if err := os.WriteFile(file, []byte(strings.ReplaceAll(unit, "/usr/bin/ashlar", "/bin/true")), 0o644); err != nil {
		t.Fatal(err)
	}
	// An unknown key is only a warning.
	if out, err := exec.Command("systemd-analyze", "verify", "--man=no", file).CombinedOutput(); err != nil || strings.Contains(string(out), systemd.Unit) {
		t.Errorf("systemd-analyze verify: %v\n%s", err, out)
	}
}

// TestPackagingSources: the files that the packages take from packaging/ exist, and the scripts have no syntax error.
func TestPackagingSources(t *testing.T) {
	config := readText(t, packagingDir, "nfpm.yaml")
	if err := yaml.Unmarshal([]byte(config), new(any)); err != nil {
		t.Error(err)
	}
	for _, name := range regexp.MustCompile(`packaging/[\w./-]+\w`).FindAllString(config+readText(t, packagingDir, "build.sh"), -1) {
		if _, err := os.Stat(filepath.Join(packagingDir, "..", name)); err != nil {
			t.Error(err)
		}
	}
	testenv.Need(t, "bash")
	check := exec.Command("sh", "-ec", `bash -n build.sh; for f in scripts/*; do sh -n $f; done`)
	check.Dir = packagingDir
	if out, err := check.CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}

// fakeSystemctl logs each change, and keeps the state of the service in the files "active" and "enabled".
const fakeSystemctl = `#!/bin/sh
cd "$DPKG_ROOT"
[ "$1" != --quiet ] || shift
case $1 in
  daemon-reload) exit ;;
  is-*) exec test -e "${1#is-}" ;;
  start) touch active ;;
  stop) rm -f active ;;
  enable) touch enabled ;;
  disable) rm enabled ;;
esac
[ "${2-}" != ashlar-disks.service ] || set -- "$1-agent"
echo "$1" >>log
`

// TestPackagingScripts runs the scripts with the arguments of dpkg and rpm. Only a removal stops the service, and only an
// installation after a removal starts it, if it was enabled.
func TestPackagingScripts(t *testing.T) {
	for name, steps := range map[string]struct{ install, upgrade, remove string }{
		"dpkg": {"postinstall configure", "preremove upgrade,postremove upgrade,postinstall configure", "preremove remove,postremove remove,postremove purge"},
		"rpm":  {"postinstall 1", "postinstall 2,preremove 1,postremove 1", "preremove 0,postremove 0"},
	} {
		t.Run(name, func(t *testing.T) {
			root := t.TempDir()
			for path, text := range map[string]string{
				"bin/systemctl": fakeSystemctl, "bin/deb-systemd-invoke": fakeSystemctl, "bin/getent": "#!/bin/sh\n",
				"run/systemd/system/x": "", "var/lib/ashlar/data": "kept",
			} {
				writeText(t, filepath.Join(root, path), text)
			}
			expect := func(what, calls, want string) {
				t.Helper()
				writeText(t, filepath.Join(root, "log"), "")
				for call := range strings.SplitSeq(calls, ",") {
					script, arg, _ := strings.Cut(call, " ")
					cmd := exec.Command("sh", filepath.Join(packagingDir, "scripts", script+".sh"), arg)
					cmd.Env = []string{"DPKG_ROOT=" + root, "PATH=" + root + "/bin:/usr/bin:/bin"}
					if out, err := cmd.CombinedOutput(); err != nil {
						t.Fatalf("%s: %s: %v\n%s", what, call, err, out)
					}
				}
				if got := strings.Join(strings.Fields(readText(t, root, "log")), " "); got != want {
					t.Errorf("%s: systemctl %q, want %q", what, got, want)
				}
			}
			expect("first installation", steps.install, "")
			for _, path := range []string{machine.DefaultFile, "active", "enabled"} {
				writeText(t, filepath.Join(root, path), "kept")
			}
			expect("upgrade", steps.upgrade, "restart-agent")
			expect("removal", steps.remove, "stop disable")
			if got := readText(t, root, machine.DefaultFile) + readText(t, root, "var/lib/ashlar/data"); got != "keptkept" {
				t.Errorf("after the removal: %q", got)
			}
			expect("installation after the removal", steps.install, "enable start")
			if err := os.Remove(filepath.Join(root, "active")); err != nil {
				t.Fatal(err)
			}
			expect("upgrade of a stopped service", steps.upgrade, "")
			if err := os.Remove(filepath.Join(root, "enabled")); err != nil {
				t.Fatal(err)
			}
			expect("removal and installation of a disabled service", steps.remove+","+steps.install, "stop")

			// The service of a host must not keep the old binary.
			writeText(t, filepath.Join(root, "var/lib/ashlar-host/1.lock"), "")
			expect("upgrade of a host without volumes", steps.upgrade, "try-restart")
			writeText(t, filepath.Join(root, "var/lib/ashlar-host/1.json"), "")
			expect("upgrade of a host with a volume", steps.upgrade, "enable restart")
		})
	}
}

// TestManPages: a page has the whole help of its command, although the help passes through Markdown.
func TestManPages(t *testing.T) {
	dir := t.TempDir()
	if out, err := enter(t, "man", dir); err != nil {
		t.Fatal(err, out)
	}
	request := regexp.MustCompile(`(?m)^[.']\w*`)
	withoutEscapes := strings.NewReplacer(`\\`, `\`, `\&`, "", `\fB`, "", `\fP`, "")
	oneLine := func(text string) string { return strings.Join(strings.Fields(text), " ") }
	var check func(c *cobra.Command)
	check = func(c *cobra.Command) {
		page := readText(t, dir, strings.ReplaceAll(c.CommandPath(), " ", "-")+".1")
		for _, found := range request.FindAllString(page, -1) {
			if !strings.Contains(" .TH .SH .TP .PP .EX .EE .nh ", " "+found+" ") {
				t.Errorf("the page of %s has %s", c.CommandPath(), found)
			}
		}

		texts := []string{c.Use, c.Short, c.Long, c.Example}
		c.Flags().VisitAll(func(f *pflag.Flag) {
			if _, usage := pflag.UnquoteUsage(f); !f.Hidden {
				texts = append(texts, "--"+f.Name, usage)
			}
		})
		for _, sub := range c.Commands() {
			if sub.IsAvailableCommand() {
				texts = append(texts, sub.Short)
				check(sub)
			}
		}
		page = oneLine(withoutEscapes.Replace(page))
		for _, text := range texts {
			if !strings.Contains(page, oneLine(text)) {
				t.Errorf("the page of %s lacks %q", c.CommandPath(), text)
			}
		}
	}
	check(newRoot())
}
