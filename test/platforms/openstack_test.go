//go:build e2e

package platforms

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/freeport"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// openstackMax limits one run of the Python tests.
const openstackMax = 25 * time.Minute

// TestOpenStack runs Cinder's API, scheduler and volume manager with the driver. E2E_CINDER selects tests, as unittest's -k.
func TestOpenStack(t *testing.T) {
	needsOpenStack(t)
	runCinder(t, cluster.Options{Metaservers: 2, Gateways: 2}, "test_cinder")
}

// TestOpenStackFullPool fills the pool through a Cinder volume.
func TestOpenStackFullPool(t *testing.T) {
	needsOpenStack(t)
	dir := e2e.ClusterDir(t)
	for i := range 3 {
		e2e.MountDisk(t, filepath.Join(dir, fmt.Sprint("chunkserver-", i+1)))
	}
	runCinder(t, cluster.Options{Dir: dir, Env: slices.Clone(e2e.SmallDisk), Volume: "demo=1MiB"}, "test_full_pool")
}

// TestOpenStackBrick attaches a Cinder volume with os-brick and multipath in the VM.
func TestOpenStackBrick(t *testing.T) {
	needsOpenStack(t)
	e2e.BuildVM(t)
	runCinder(t, cluster.Options{Gateways: 2}, "test_brick")
}

func needsOpenStack(t *testing.T) {
	t.Helper()
	testenv.Need(t, testenv.Root, "/usr/lib/python3/dist-packages/cinder", "/usr/lib/python3/dist-packages/os_brick")
}

// runCinder starts a closed cluster with two HTTPS consoles, installs the driver, and runs a module of
// packaging/cinder/tests/e2e. That can ask for faults with a POST to the URL "control".
func runCinder(t *testing.T, opt cluster.Options, module string) {
	opt.Args = append(opt.Args, "--closed")
	cl := e2e.StartCluster(t, opt)
	dir := filepath.Dir(e2e.ClusterDir(t))
	t.Setenv("ASHLAR_IDENTITY_DIR", filepath.Join(cl.Dir(), "identity"))
	t.Setenv("ASHLAR_META", e2e.AllMeta(cl))
	root, err := filepath.Abs("../..")
	e2e.Must(t, err)
	installCinderDriver(t, root, dir)
	var urls, fingerprints []string
	for range 2 {
		d := &doorway{t: t, cl: cl, dir: t.TempDir()}
		t.Cleanup(d.start())
		urls, fingerprints = append(urls, d.url), append(fingerprints, d.fingerprint)
	}
	control := httptest.NewServer(daemonControl(cl))
	defer control.Close()
	settings, err := json.Marshal(map[string]any{
		"root": root, "dir": dir, "binary": e2e.Binary(t), "control": control.URL,
		"consoles": urls, "fingerprints": fingerprints, "metaservers": cl.Meta, "portals": cl.Portals,
	})
	e2e.Must(t, err)

	ctx, cancel := context.WithTimeout(t.Context(), openstackMax)
	defer cancel()
	cmd := exec.CommandContext(ctx, "/usr/bin/python3", "-B", "-m", "unittest", "-v", module)
	if pattern := os.Getenv("E2E_CINDER"); pattern != "" {
		cmd.Args = append(cmd.Args, "-k", pattern)
	}
	cmd.Dir = filepath.Join(root, "packaging/cinder/tests/e2e")
	cmd.Env = append(os.Environ(), "E2E_SETTINGS="+string(settings))
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	out := e2e.Console{Line: func(line string) { t.Log(line) }}
	cmd.Stdout = &out
	cmd.Stderr = &out
	cmd.WaitDelay = 2 * time.Second
	if err := cmd.Run(); err != nil {
		t.Fatalf("%s: %v; with E2E_KEEP=1, Cinder's log stays in %s", module, err, dir)
	}
	if strings.Contains(out.Text.String(), "\nRan 0 tests") {
		t.Fatal("no test has run")
	}
}

// installCinderDriver runs the pip commands of docs/openstack.md on a copy of the package. They install it below dir.
func installCinderDriver(t *testing.T, root, dir string) {
	page, err := os.ReadFile(filepath.Join(root, "docs/openstack.md"))
	e2e.Must(t, err)
	commands := regexp.MustCompile(`(?m)^    (?:sudo )?(python3 -m pip .*)$`).FindAllSubmatch(page, -1)
	if len(commands) == 0 {
		t.Fatal("docs/openstack.md has no pip commands")
	}
	e2e.Must(t, os.CopyFS(filepath.Join(dir, "packaging/cinder"), os.DirFS(filepath.Join(root, "packaging/cinder"))))
	t.Setenv("PYTHONUSERBASE", filepath.Join(dir, "python"))
	for _, command := range commands {
		e2e.Tool(t, 5*time.Minute, "env", "-C", dir, "PATH=/usr/bin:/bin", "PIP_USER=1", "PIP_NO_CACHE_DIR=1", "sh", "-c", string(command[1]))
	}
}

// daemonControl serves /kill/ROLE and /start/ROLE.
func daemonControl(cl *cluster.Cluster) http.Handler {
	reply := func(w http.ResponseWriter, err error) {
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /kill/{role}", func(w http.ResponseWriter, r *http.Request) { reply(w, cl.Kill(r.PathValue("role"))) })
	mux.HandleFunc("POST /start/{role}", func(w http.ResponseWriter, r *http.Request) {
		reply(w, cl.StartRole(r.Context(), r.PathValue("role")))
	})
	return mux
}

// doorway is a console with HTTPS in front of a closed cluster.
type doorway struct {
	t                     *testing.T
	cl                    *cluster.Cluster
	dir, url, fingerprint string
}

// start starts a console with the certificate of the cluster's machine. That must give no visitor any right.
func (d *doorway) start() (stop func()) {
	_, port, _ := strings.Cut(freeport.Address(d.t), ":")
	cmd := exec.Command(e2e.Binary(d.t), "console", "--listen", ":"+port, "--dir", d.dir, "--meta", d.cl.Meta[0], "--identity-dir", d.cl.Dir()+"/identity")
	cmd.Stderr = e2e.LogWriter{T: d.t}
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	out, err := cmd.StdoutPipe()
	e2e.Must(d.t, err)
	e2e.Must(d.t, cmd.Start())
	lines := bufio.NewScanner(out)
	for _, field := range []*string{&d.url, &d.fingerprint} {
		lines.Scan()
		_, *field, _ = strings.Cut(strings.TrimSuffix(lines.Text(), "/"), " ")
	}
	return func() {
		e2e.Must(d.t, cmd.Process.Signal(syscall.SIGTERM))
		e2e.Must(d.t, cmd.Wait())
	}
}
