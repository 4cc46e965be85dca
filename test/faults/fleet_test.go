//go:build e2e

package faults

import (
	"bytes"
	"compress/gzip"
	"crypto/aes"
	"crypto/cipher"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/freeport"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// fleet is a cluster that is started as docs/reference/manual-setup.md says. Each machine has its own identity-dir.
//
//	m1       etcd, metaserver
//	m2       metaserver
//	c1, c2   chunkserver
//	c3       chunkserver, gateway
//	g1       gateway
type fleet struct {
	t       *testing.T
	dir     string
	daemons map[string]*process // by MACHINE/KIND
}

// process is a daemon of a fleet.
type process struct {
	machine, kind, listen, admin string
	binary                       string
	cmd                          *exec.Cmd
	ended                        chan struct{}
}

var (
	control = []string{"m1/etcd", "m1/metaserver", "m2/metaserver"}
	workers = []string{"c1/chunkserver", "c2/chunkserver", "c3/chunkserver", "c3/gateway", "g1/gateway"}
	// roles are those of the machines that join.
	roles = map[string]string{"m2": "metaserver", "c1": "chunkserver", "c2": "chunkserver", "c3": "chunkserver,gateway", "g1": "gateway"}
)

const fleetTarget = "iqn.2026-11.dev.ashlar.test:payroll"

var fleetKey = bytes.Repeat([]byte{0x5e}, trust.SealKeySize)

// newFleet starts etcd and the metaservers. The one on m1 is active.
func newFleet(t *testing.T) *fleet {
	f := planFleet(t)
	for _, name := range control {
		f.start(name)
	}
	return f
}

// planFleet writes the configuration of all daemons, and starts none.
func planFleet(t *testing.T) *fleet {
	e2e.SkipForeign(t)
	f := &fleet{t: t, dir: e2e.ClusterDir(t), daemons: map[string]*process{}}
	for _, name := range slices.Concat(control, workers) {
		machine, kind, _ := strings.Cut(name, "/")
		f.daemons[name] = &process{machine: machine, kind: kind, listen: freeport.Address(t), admin: freeport.Address(t), binary: e2e.Binary(t)}
		e2e.Must(t, os.MkdirAll(f.path(machine), 0o700))
	}
	e2e.Must(t, os.WriteFile(f.path("seal.key"), []byte(hex.EncodeToString(fleetKey)), 0o600))
	for name, p := range f.daemons {
		e2e.Must(t, os.WriteFile(f.path(name+".yaml"), []byte(f.config(name, p)), 0o600))
	}
	t.Cleanup(func() {
		for name := range f.daemons {
			f.kill(name)
			if t.Failed() {
				log := f.log(name)
				t.Logf("--- %s\n%s", name, log[max(0, len(log)-2500):])
			}
		}
	})
	return f
}

func (f *fleet) config(name string, p *process) string {
	text := fmt.Sprintf("admin-listen: %s\nidentity-dir: %s\n", p.admin, f.identity(p.machine))
	if p.kind == "gateway" {
		return text + fmt.Sprintf("name: %s\nportals: [%s]\nmetaservers: [%s]\n", p.machine, p.listen, f.meta())
	}
	text += fmt.Sprintf("dir: %s\nlisten: %s\n", f.path(name), p.listen)
	switch p.kind {
	case "etcd":
		return text + "peer-listen: " + freeport.Address(f.t)
	case "chunkserver":
		return text + fmt.Sprintf("zone: %s\nserver: %[1]s\nmetaservers: [%s]\n", p.machine, f.meta())
	}
	return text + fmt.Sprintf("etcd: [%s]\nseal-key-file: %s\ncopysets-per-chunkserver: 6\ncopyset-settle: 0s\n", f.daemons["m1/etcd"].listen, f.path("seal.key"))
}

// closedFleet installs a new cluster, which is closed from its beginning, and begins a load.
func closedFleet(t *testing.T) (*fleet, *e2e.Workload) {
	f := newFleet(t)
	if out := f.init(); !strings.Contains(out, `"access": "closed"`) {
		t.Fatalf("a new cluster: %s", out)
	}
	f.joinAll()
	return f, f.serve()
}

func (f *fleet) path(name string) string        { return filepath.Join(f.dir, name) }
func (f *fleet) identity(machine string) string { return f.path(machine + "/identity") }
func (f *fleet) meta() string {
	return f.daemons["m1/metaserver"].listen + "," + f.daemons["m2/metaserver"].listen
}

func (f *fleet) log(name string) string {
	text, _ := os.ReadFile(f.path(name + ".log"))
	return string(text)
}

// launch starts a daemon.
func (f *fleet) launch(name string) {
	p := f.daemons[name]
	log, err := os.OpenFile(f.path(name+".log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	e2e.Must(f.t, err)
	defer log.Close()
	cmd := exec.Command(p.binary, p.kind, "--config", f.path(name+".yaml"))
	ended := make(chan struct{})
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	cmd.Env = append(os.Environ(), "GOMAXPROCS=1")
	e2e.Must(f.t, cmd.Start())
	p.cmd, p.ended = cmd, ended
	go func() { _ = cmd.Wait(); close(ended) }()
}

// start starts daemons, and waits until they are ready.
func (f *fleet) start(names ...string) {
	f.t.Helper()
	for _, name := range names {
		f.launch(name)
	}
	for _, name := range names {
		f.await(name+" is ready", func() bool { return e2e.HTTPText(f.daemons[name].admin, "/readyz") == "ready\n" })
	}
}

func (f *fleet) kill(names ...string) {
	for _, name := range names {
		if p := f.daemons[name]; p.cmd != nil {
			_ = p.cmd.Process.Kill()
			<-p.ended
		}
	}
}

func (f *fleet) await(event string, happened func() bool) {
	f.t.Helper()
	testenv.Poll{Every: 100 * time.Millisecond}.Eventually(f.t, event, happened)
}

// logs waits until a daemon has logged a text.
func (f *fleet) logs(name, text string) {
	f.t.Helper()
	f.await(fmt.Sprintf("%s logs %q", name, text), func() bool { return strings.Contains(f.log(name), text) })
}

// command is a command of root on a machine. Each machine has its own contexts.
func (f *fleet) command(machine, line string) *exec.Cmd {
	cmd := exec.CommandContext(f.t.Context(), e2e.Binary(f.t), strings.Fields(line)...)
	cmd.Env = append(os.Environ(), "ASHLAR_META="+f.meta(), "ASHLAR_IDENTITY_DIR="+f.identity(machine), "XDG_CONFIG_HOME="+f.path(machine))
	return cmd
}

// on runs a command that has to succeed, and returns its stdout.
func (f *fleet) on(machine, line string) string {
	f.t.Helper()
	cmd := f.command(machine, line)
	stderr := &bytes.Buffer{}
	cmd.Stderr = stderr
	out, err := cmd.Output()
	if err != nil {
		f.t.Fatalf("%s: ashlar %s: %v\n%s", machine, line, err, stderr)
	}
	return string(out)
}

// refused runs a command that has to fail with all of the texts.
func (f *fleet) refused(machine, line string, texts ...string) {
	f.t.Helper()
	out, err := f.command(machine, line).CombinedOutput()
	if err == nil || strings.Contains(string(out), "rpc error") {
		f.t.Errorf("%s: ashlar %s: %v\n%s", machine, line, err, out)
	}
	e2e.Says(f.t, string(out), texts...)
}

func (f *fleet) init() string {
	f.t.Helper()
	return f.on("m1", "cluster init --name m1 -o json --config "+f.path("m1/metaserver.yaml"))
}

func (f *fleet) join(machine, roles string) {
	f.t.Helper()
	f.on(machine, "machine join --name "+machine+" "+f.on("m1", "machine token --roles "+roles))
}

func (f *fleet) joinAll() {
	for machine, roles := range roles {
		f.join(machine, roles)
	}
}

// user makes a user who works at a machine with the same name, and returns the token.
func (f *fleet) user(name, role string) string {
	f.t.Helper()
	token := f.on("m1", "user create "+name+" --role "+role)
	f.on(name, "context add test "+token)
	return token
}

// serve starts chunkservers and gateways, and a load through the gateway on c3.
func (f *fleet) serve() *e2e.Workload {
	for _, name := range workers { // chunkserver N is on cN
		f.start(name)
	}
	f.await("a volume is made", func() bool { return f.command("m1", "volume create payroll --size 256M").Run() == nil })
	f.on("m1", "target create "+fleetTarget)
	f.on("m1", "target map "+fleetTarget+" --lun 0 --volume payroll")
	host := initiator.Config{Target: fleetTarget, Name: "iqn.2026-11.dev.ashlar.test:load"}
	f.on("m1", "target allow "+fleetTarget+" --no-chap --initiator "+host.Name)
	f.healthy()
	r := e2e.StartLoadOn(f.t, load.NewClient(host, f.daemons["c3/gateway"].listen, f.daemons["g1/gateway"].listen), e2e.MixedLoad)
	r.Check("the beginning", 0)
	return r
}

func (f *fleet) healthy() {
	f.t.Helper()
	f.await("the cluster is healthy", func() bool {
		out, _ := f.command("m1", "cluster status -o json").Output()
		return strings.Contains(string(out), `"healthy": true`)
	})
}

// confirmed waits until every daemon has the current trust state. Daemons poll for it, and "user create" and
// "machine join" change it without waiting for them.
func (f *fleet) confirmed() {
	f.t.Helper()
	f.await("all machines have confirmed the trust state", func() bool {
		return strings.Contains(f.on("m1", "cluster settings -o json"), `"unconfirmed": []`)
	})
}

func (f *fleet) open(machine string, role trust.Role) *trust.Identity {
	id, err := trust.Open(f.identity(machine), role, nil)
	e2e.Must(f.t, err)
	return id
}

// records returns the records of a new backup, by TABLE/KEY.
func (f *fleet) records() map[string]string {
	f.on("m1", "metadata backup --force "+f.path("backup.gz"))
	file, err := os.ReadFile(f.path("backup.gz"))
	e2e.Must(f.t, err)
	text, err := gzip.NewReader(bytes.NewReader(file))
	e2e.Must(f.t, err)
	out := map[string]string{}
	for lines := json.NewDecoder(text); lines.More(); {
		var r struct {
			Table, Key string
			Value      json.RawMessage
		}
		e2e.Must(f.t, lines.Decode(&r))
		if r.Table != "" {
			out[r.Table+"/"+r.Key] = string(r.Value)
		}
	}
	return out
}

// authority opens the cluster's authority with the seal key, so that a test can sign at another time.
func (f *fleet) authority() *trust.Authority {
	var state struct {
		Authorities []struct{ Certificate, Key []byte }
	}
	e2e.Must(f.t, json.Unmarshal([]byte(f.records()["trust/state"]), &state))
	sealed := state.Authorities[0]
	block, err := aes.NewCipher(fleetKey)
	e2e.Must(f.t, err)
	gcm, err := cipher.NewGCM(block)
	e2e.Must(f.t, err)
	key, err := gcm.Open(nil, sealed.Key[5:17], sealed.Key[17:], fmt.Appendf(nil, "authority\x00%x", trust.Sum(sealed.Certificate)))
	e2e.Must(f.t, err)
	a, err := trust.OpenAuthority(sealed.Certificate, key)
	e2e.Must(f.t, err)
	return a
}

// sign gives a machine a certificate of an authority with an age. The machine trusts the fleet.
func (f *fleet) sign(a *trust.Authority, m trust.Machine, age time.Duration) *trust.Identity {
	state := f.open("m1", trust.Metaserver).State()
	r, err := trust.NewRequest(m.Name)
	e2e.Must(f.t, err)
	der, err := a.Sign(r.GetRequest(), m, [16]byte(state.GetClusterId()), time.Now().Add(-age))
	e2e.Must(f.t, err)
	e2e.Must(f.t, r.Save(f.identity(m.Name), &metav1.JoinReply{Certificate: der, Lineage: [][]byte{a.Certificate.Raw}, Trust: state}))
	return f.open(m.Name, m.Roles[0])
}
