//go:build e2e

package platforms

import (
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// pveLibrariesEnv names a directory with Proxmox's Perl modules and their dependencies, to use instead of the stand-in.
const pveLibrariesEnv = "E2E_PROXMOX_LIBRARIES"

// Limits that guard against a hang: of a node's life, and of a call.
const pveNodeMax, pveCallMax = 40 * time.Minute, 12 * time.Minute

// pveRig is a closed cluster, and a token with the prefix pve- for nodes that run the Proxmox VE storage plugin.
type pveRig struct {
	t     *testing.T
	cl    *cluster.Cluster
	root  metav1.AdminClient
	token string
	// dir has the plugin and the programs of a node.
	dir string
}

// newPVERig starts the cluster. userFlags are added to "user create".
func newPVERig(t *testing.T, opt cluster.Options, userFlags ...string) *pveRig {
	opt.Args = append(opt.Args, "--closed")
	opt.Volume = "demo=1MiB"
	r := &pveRig{t: t, cl: e2e.StartCluster(t, opt), dir: t.TempDir()}
	t.Setenv("ASHLAR_IDENTITY_DIR", filepath.Join(r.cl.Dir(), "identity"))
	token, err := trust.ParseInvitation(r.run("user create tester --role admin"))
	e2e.Must(t, err)
	client, err := metaclient.Dial(r.cl.Meta, metaclient.Options{Identity: trust.User(token)})
	e2e.Must(t, err)
	t.Cleanup(func() { e2e.Must(t, client.Close()) })
	r.root, r.token = client.Admin(), r.run("user create pve --role operator --prefix pve- %s", strings.Join(userFlags, " "))
	e2e.Tool(t, time.Minute, "cp", e2e.Binary(t), filepath.Join(r.dir, "ashlar"))
	e2e.Tool(t, time.Minute, "cp", "-t", r.dir, "testdata/proxmox/node.pl", "testdata/proxmox/standin.pl", "../../packaging/proxmox/AshlarPlugin.pm")
	return r
}

// run runs an administrator's command.
func (r *pveRig) run(format string, args ...any) string {
	r.t.Helper()
	return e2e.Admin(r.t, r.cl, strings.Fields(fmt.Sprintf(format, args...))...)
}

// holds checks the cluster's volumes with a storage's prefix. Numbers in the names of temporary clones are left out.
func (r *pveRig) holds(prefix string, want ...string) {
	r.t.Helper()
	all, err := r.root.ListVolumes(r.t.Context(), &metav1.ListVolumesRequest{})
	e2e.Must(r.t, err)
	var got []string
	for _, v := range all.GetVolumes() {
		if name, ok := strings.CutPrefix(v.GetName(), prefix+"."); ok && v.GetState() != metav1.VolumeState_VOLUME_STATE_DELETING {
			if strings.HasPrefix(name, "snapshot-") {
				name = "snapshot"
			}
			got = append(got, name)
		}
	}
	slices.Sort(got)
	pveEqual(r.t, got, want)
}

// boundTo checks the hosts of a volume.
func (r *pveRig) boundTo(volume string, want ...string) {
	r.t.Helper()
	v, err := r.root.ShowVolume(r.t.Context(), &metav1.ShowVolumeRequest{Name: volume})
	e2e.Must(r.t, err)
	var got []string
	for _, b := range v.GetBindings() {
		got = append(got, b.GetHost())
	}
	pveEqual(r.t, got, want)
}

// use runs f with an iSCSI session to a volume, from a host outside Proxmox VE.
func (r *pveRig) use(volume string, f func(*e2e.Volume)) {
	r.t.Helper()
	b, err := r.root.BindVolume(r.t.Context(), &metav1.BindVolumeRequest{
		Volume: volume, Host: "tester", Initiator: e2e.HostName, Credentials: &metav1.BindingCredentials{},
	})
	e2e.Must(r.t, err)
	v := &e2e.Volume{T: r.t, Unit: e2e.Unit{Volume: volume}}
	e2e.Eventually(r.t, "the host logs in", func() bool {
		v.Session, _, err = e2e.Login(r.t, r.cl.Portals[0], b.GetBinding().GetTarget(), b.GetBinding().GetInitiator(), 0)
		return err == nil
	})
	f(v)
	v.Session.Logout(r.t.Context())
	_, err = r.root.UnbindVolume(r.t.Context(), &metav1.UnbindVolumeRequest{Volume: volume, Host: "tester", Confirmed: new(true)})
	e2e.Must(r.t, err)
}

// pveEqual compares values as text, because Perl does not distinguish numbers from strings.
func pveEqual(t *testing.T, got, want any) {
	t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Fatalf("got %v, want %v", got, want)
	}
}

// pveNode runs testdata/proxmox/node.pl.
type pveNode struct {
	t *testing.T
	// root has the files of a node without a VM.
	name, root string
	conn       net.Conn
	replies    *json.Decoder
	pid        int
	stop       func()
}

// pveOptions are the options of a storage, as for pvesm.
type pveOptions = map[string]string

// node starts a node on this machine, which cannot activate disks.
func (r *pveRig) node(name string) *pveNode {
	root := r.t.TempDir()
	n := r.start(name, func(port string) *exec.Cmd {
		return exec.Command("perl", "-T", filepath.Join(r.dir, "node.pl"), port, name, root, os.Getenv(pveLibrariesEnv))
	})
	n.root = root
	return n
}

// boot starts a node in a VM.
func (r *pveRig) boot(name string) *pveNode {
	e2e.BuildVM(r.t)
	if dir := os.Getenv(pveLibrariesEnv); dir != "" {
		e2e.Tool(r.t, time.Minute, "cp", "-rTLu", dir, filepath.Join(r.dir, "libraries"))
	}
	return r.start(name, func(port string) *exec.Cmd {
		limit := strconv.Itoa(int(pveNodeMax.Seconds()))
		return exec.Command(e2e.VMFile("run.sh"), "--share", r.dir, "--timeout", limit, e2e.VMFile("guest/proxmox.sh"), port, name)
	})
}

func (r *pveRig) start(name string, command func(port string) *exec.Cmd) *pveNode {
	t := r.t
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	e2e.Must(t, err)
	defer l.Close()
	cmd := command(strconv.Itoa(l.Addr().(*net.TCPAddr).Port))
	var output strings.Builder
	cmd.Stdout = &output
	cmd.Stderr = &output
	cmd.WaitDelay = 10 * time.Second
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	e2e.Must(t, cmd.Start())
	ended := make(chan struct{})
	go func() {
		_ = cmd.Wait() // it is ended by a signal
		l.Close()
		close(ended)
	}()
	n := &pveNode{t: t, name: name, pid: cmd.Process.Pid}
	n.stop = sync.OnceFunc(func() {
		_ = cmd.Process.Signal(syscall.SIGTERM)
		<-ended
		if n.conn != nil {
			n.conn.Close()
		}
		if t.Failed() {
			t.Logf("output of %s:\n%s", name, output.String()[max(0, output.Len()-4000):])
		}
	})
	t.Cleanup(n.stop)
	e2e.Must(t, l.SetDeadline(time.Now().Add(pveCallMax)))
	if n.conn, err = l.Accept(); err != nil {
		t.Fatalf("%s did not start: %v", name, err)
	}
	n.replies = json.NewDecoder(n.conn)
	n.replies.UseNumber()
	return n
}

// pveReply is the outcome of a call in Perl.
type pveReply struct {
	Result          []any
	Error, Warnings string
}

// try calls a function of PVE::Storage, or one of node.pl.
func (n *pveNode) try(call ...any) (reply pveReply) {
	n.t.Helper()
	began := time.Now()
	e2e.Must(n.t, n.conn.SetDeadline(began.Add(pveCallMax)))
	e2e.Must(n.t, json.NewEncoder(n.conn).Encode(call))
	e2e.Must(n.t, n.replies.Decode(&reply))
	if n.root == "" && call[0] != "create" {
		n.t.Logf("%s: %.100s: %v", n.name, fmt.Sprintf("%v", call), time.Since(began).Round(100*time.Millisecond))
	}
	if text := reply.Error + reply.Warnings; strings.Contains(text, "AshlarPlugin.pm line") {
		n.t.Fatalf("%s: %v: Perl complains: %s", n.name, call[0], text)
	}
	return reply
}

// do makes a call that must succeed, and returns its first result.
func (n *pveNode) do(call ...any) any {
	n.t.Helper()
	reply := n.try(call...)
	if reply.Error != "" {
		n.t.Fatalf("%s: %v: %s%s", n.name, call, reply.Warnings, reply.Error)
	}
	if reply.Warnings != "" {
		n.t.Logf("%s: %v: %s", n.name, call[0], reply.Warnings)
	}
	return append(reply.Result, nil)[0]
}

// gives makes a call that must have a certain first result.
func (n *pveNode) gives(want any, call ...any) {
	n.t.Helper()
	pveEqual(n.t, n.do(call...), want)
}

// refuses makes a call that must fail with a message.
func (n *pveNode) refuses(message string, call ...any) {
	n.t.Helper()
	reply := n.try(call...)
	if reply.Error == "" || !strings.Contains(reply.Warnings+reply.Error, message) {
		n.t.Fatalf("%s: %v: got %+v, want the error %q", n.name, call, reply, message)
	}
	if strings.Contains(reply.Error, `{"code":`) {
		n.t.Fatalf("%s: %v: the error is JSON: %s", n.name, call, reply.Error)
	}
	n.t.Logf("%v: %s%s", call[0], reply.Warnings, reply.Error)
}

// add adds a storage, and returns its prefix. An empty prefix is generated.
func (n *pveNode) add(storage, token, prefix string) string {
	n.t.Helper()
	options := pveOptions{"type": "ashlar", "storage": storage, "keyring": token}
	if prefix != "" {
		options["ashlar-prefix"] = prefix
	}
	n.do("create", options)
	return n.do("config", storage).(map[string]any)["ashlar-prefix"].(string)
}

// alloc allocates a disk, and returns its volume ID.
func (n *pveNode) alloc(storage string, guest int, name any, bytes int) string {
	n.t.Helper()
	return n.do("vdisk_alloc", storage, guest, "raw", name, bytes/1024).(string)
}

// lists checks the disks of a storage. filter is a guest and a list of volume IDs, or less.
func (n *pveNode) lists(storage string, want []string, filter ...any) {
	n.t.Helper()
	var got []string
	for _, disk := range n.do(append([]any{"vdisk_list", storage}, filter...)...).(map[string]any)[storage].([]any) {
		got = append(got, strings.TrimPrefix(disk.(map[string]any)["volid"].(string), storage+":"))
	}
	slices.Sort(got)
	pveEqual(n.t, got, want)
}

// status returns a storage's entry in "pvesm status", and the warnings.
func (n *pveNode) status(storage string) (map[string]any, string) {
	n.t.Helper()
	reply := n.try("storage_info")
	pveEqual(n.t, reply.Error, "")
	return reply.Result[0].(map[string]any)[storage].(map[string]any), reply.Warnings
}

// sh runs shell commands in the VM, with the functions of guest/proxmox.sh.
func (n *pveNode) sh(format string, args ...any) string {
	n.t.Helper()
	return strings.TrimSpace(n.do("sh", pveShell(format, args...)).(string))
}

func pveShell(format string, args ...any) string {
	return ". /run/functions; " + fmt.Sprintf(format, args...)
}

// activate activates a disk, or its snapshot if one is given, and returns the path.
func (n *pveNode) activate(volid string, snapshot ...any) string {
	n.t.Helper()
	path := n.do(append([]any{"path", volid}, snapshot...)...).(string)
	n.do(append([]any{"activate_volumes", []string{volid}}, snapshot...)...)
	return path
}

func (n *pveNode) deactivate(volid string, snapshot ...any) {
	n.t.Helper()
	n.do(append([]any{"deactivate_volumes", []string{volid}}, snapshot...)...)
}
