package daemon

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
	"github.com/ashlar-storage/ashlar/internal/testsupport/freeport"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

// asGateway makes the test binary run "ashlar gateway". Its value is the checkTimeout.
const asGateway = "ASHLAR_TEST_GATEWAY"

func TestMain(m *testing.M) {
	if timeout := os.Getenv(asGateway); timeout != "" {
		checkTimeout, _ = time.ParseDuration(timeout)
		if err := runBuild(); err != nil {
			fmt.Fprintln(os.Stderr, "ashlar:", err)
			os.Exit(1)
		}
		syscall.Exit(0) // os.Exit takes a second with the race detector
	}
	os.Exit(m.Run())
}

// runBuild runs a gateway. The name of the binary is its version, and selects a defect.
func runBuild() error {
	self, _ := os.Executable()
	Version = filepath.Base(self)
	role := Gateway
	switch {
	case slices.Contains(os.Args, "--"+checkHandoverFlag):
		if done, err := defectiveCheck(self); done || err != nil {
			return err
		}
	case os.Getenv(inheritanceEnv) == "":
	case Version == "suspended": // until the test continues it
		_ = syscall.Kill(os.Getpid(), syscall.SIGSTOP)
	case Version == "panics":
		role.Config = func() Config {
			if os.Getenv(inheritanceEnv) == "" { // it has been read
				panic("a bug")
			}
			return Gateway.Config()
		}
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	cmd := Command(role)
	cmd.SilenceErrors, cmd.SilenceUsage = true, true
	return cmd.ExecuteContext(ctx)
}

// defectiveCheck does what a build does before its check, or instead of it.
func defectiveCheck(self string) (instead bool, err error) {
	dir := filepath.Dir(self)
	report := func(l level.Level, formats ...uint32) error {
		return json.NewEncoder(os.Stdout).Encode(checkReport{Version: Version, Formats: formats, Level: l})
	}
	switch Version {
	case "hangs":
		time.Sleep(time.Hour)
	case "crashes":
		panic("a bug")
	case "no-handover":
		return true, errors.New("unknown flag: --" + checkHandoverFlag)
	case "format-99":
		return true, report(level.Newest, 99)
	case "formats-1-99":
		return true, report(level.Newest+1, 1, 99)
	case "lower-level":
		return true, report(level.Newest-1, 1)
	case "loses-permission":
		return false, os.Chmod(self, 0o600)
	case "overwritten":
		return false, os.Chtimes(self, time.Now(), time.Now())
	case "replaced":
		return false, os.Remove(filepath.Join(dir, "installed"))
	case "configuration-breaks":
		return true, errors.Join(report(level.Newest, 1), os.WriteFile(filepath.Join(dir, "gateway.yaml"), []byte("nonsense: 1"), 0o600))
	}
	return false, nil
}

const (
	rigTarget = "iqn.2026-11.com.example:t"
	rigSecret = "only-for-tests"
)

// rig is a cluster in the test's process with one volume, and a gateway as a child process.
type rig struct {
	t     *testing.T
	dir   string
	cfg   *GatewayConfig
	admin metav1.AdminClient
	// stopMeta stops the only metaserver.
	stopMeta func()

	pid    int
	exited chan struct{}
	// orphan ends the thread that has started the gateway.
	orphan func()
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func errorOf(_ any, err error) error { return err }

func newRig(t *testing.T) *rig {
	r := &rig{t: t, dir: t.TempDir(), cfg: Gateway.Config().(*GatewayConfig)}
	etcd := Etcd.Config().(*EtcdConfig)
	etcd.Dir = t.TempDir()
	etcd.Listen = freeport.Address(t)
	etcd.PeerListen = freeport.Address(t)
	startDaemon(t, etcd)
	m := Metaserver.Config().(*MetaserverConfig)
	m.Dir, m.Listen, m.Etcd, m.AdminListen, m.IdentityDir = t.TempDir(), freeport.Address(t), []string{etcd.Listen}, "", ""
	m.SealKeyFile = r.path("seal.key")
	must(t, os.WriteFile(m.SealKeyFile, bytes.Repeat([]byte("0f"), 32), 0o600))
	m.Replicas = 1
	m.CopysetsPerChunkserver = 1
	m.CopysetSettle = 0
	m.Lease, m.DownAfter = time.Minute, time.Minute // no failover on a busy machine
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { _ = Run(ctx, "metaserver", m, zap.NewNop()) })
	r.stopMeta = func() { cancel(); running.Wait() }
	t.Cleanup(r.stopMeta)
	c := Chunkserver.Config().(*ChunkserverConfig)
	c.Dir, c.Listen, c.Metaservers, c.Capacity, c.Reserve = t.TempDir(), freeport.Address(t), []string{m.Listen}, 4<<30, 64<<20
	startDaemon(t, c)

	client, err := metaclient.Dial([]string{m.Listen}, metaclient.Options{})
	must(t, err)
	t.Cleanup(func() { _ = client.Close() })
	r.admin = client.Admin()
	waitUntil(t, "the pool has a copyset", func() error {
		return errorOf(r.admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: "v", Size: 1 << 20, LogicalBlock: 512}))
	})
	must(t, errors.Join(
		errorOf(r.admin.LimitVolume(ctx, &metav1.LimitVolumeRequest{Name: "v", Iops: new(uint64(100_000))})),
		errorOf(r.admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: rigTarget})),
		errorOf(r.admin.MapLUN(ctx, &metav1.MapLUNRequest{Iqn: rigTarget, Volume: "v"})),
		errorOf(r.admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{
			Iqn: rigTarget, Initiator: &metav1.Initiator{Name: "*", ChapUser: "user", ChapSecret: rigSecret},
		})),
	))
	r.cfg.Portals = []string{freeport.Address(t)}
	r.cfg.AdminListen = freeport.Address(t)
	r.cfg.Metaservers = []string{m.Listen}
	r.cfg.IdentityDir = ""
	r.configure(r.cfg)
	r.copyOfSelf("first")
	return r
}

func (r *rig) path(name string) string { return filepath.Join(r.dir, name) }

func (r *rig) configure(cfg *GatewayConfig) {
	text, err := MarshalConfig(cfg)
	must(r.t, errors.Join(err, os.WriteFile(r.path("gateway.yaml"), text, 0o600)))
}

func (r *rig) copyOfSelf(name string) {
	self, err := os.ReadFile(runningBinary)
	must(r.t, errors.Join(err, os.WriteFile(r.path(name), self, 0o700)))
}

// install makes a file the installed binary. If there is none with that name, it is the test binary.
func (r *rig) install(name string) {
	_ = os.Link(r.path("first"), r.path(name))
	_ = os.Remove(r.path("installed"))
	must(r.t, os.Symlink(name, r.path("installed")))
}

// start starts the build "first", as a supervisor does, and waits until it serves.
func (r *rig) start(checkTimeout string) {
	r.install("first")
	log, err := os.OpenFile(r.path("log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	must(r.t, err)
	defer log.Close()
	cmd := exec.Command(r.path("installed"), "--config", r.path("gateway.yaml")) //nolint:noctx // the cleanup ends it
	cmd.Env = append(os.Environ(), asGateway+"="+checkTimeout, "GODEBUG="+KeepFreedGODEBUG(""))
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	started := make(chan error)
	orphaned := make(chan struct{})
	exited := make(chan struct{})
	go onNewThread(func() {
		started <- cmd.Start()
		<-orphaned
	})
	must(r.t, <-started)
	r.pid, r.exited, r.orphan = cmd.Process.Pid, exited, sync.OnceFunc(func() { close(orphaned) })
	go func() {
		_ = cmd.Wait()
		close(exited)
	}()
	r.t.Cleanup(r.orphan)
	r.t.Cleanup(func() {
		_ = cmd.Process.Kill()
		<-exited
		if r.t.Failed() {
			r.t.Logf("the gateway's log:\n%s", r.log())
		}
	})
	r.login(r.cfg, "probe").Close()
}

// onNewThread calls f on a thread that ends afterwards. The main thread never does.
func onNewThread(f func()) {
	runtime.LockOSThread()
	if syscall.Gettid() != os.Getpid() {
		f()
		return
	}
	defer runtime.UnlockOSThread()
	locked := make(chan struct{})
	go onNewThread(func() { close(locked); f() })
	<-locked
}

func (r *rig) log() []byte {
	text, _ := os.ReadFile(r.path("log"))
	return text
}

func (r *rig) awaitExit(why string) {
	r.t.Helper()
	select {
	case <-r.exited:
	case <-time.After(time.Minute):
		r.t.Fatalf("the gateway survives %s", why)
	}
}

func (r *rig) handOver() (HandoverStatus, error) {
	return HandOver(r.t.Context(), r.pid, r.cfg.AdminListen)
}

// pause calls during between the exec of a handover and the start of the successor.
func (r *rig) pause(during func()) {
	r.t.Helper()
	r.install("suspended")
	outcome := make(chan error, 1)
	go func() { outcome <- errorOf(r.handOver()) }()
	waitUntil(r.t, "the successor is suspended", func() error {
		if stat := r.proc("stat"); !strings.Contains(stat, ") T ") {
			return errors.New(stat)
		}
		return nil
	})
	during()
	must(r.t, syscall.Kill(r.pid, syscall.SIGCONT))
	must(r.t, <-outcome)
}

func (r *rig) proc(name string) string {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/%s", r.pid, name))
	return string(text)
}

// descriptors returns the gateway's open descriptors, with what they refer to.
func (r *rig) descriptors() map[string]string {
	all := map[string]string{}
	paths, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", r.pid))
	for _, p := range paths {
		all[p], _ = os.Readlink(p)
	}
	return all
}

// awaitDescriptors waits until the gateway has no more descriptors than it had before its link to the chunkserver, and that link.
func (r *rig) awaitDescriptors(had int) {
	r.t.Helper()
	waitUntil(r.t, "no descriptor is left over", func() error {
		if now := r.descriptors(); len(now) > had+1 {
			return fmt.Errorf("%d before, and now %v", had, now)
		}
		return nil
	})
}

// secondGateway starts another gateway, in the test's process.
func (r *rig) secondGateway() *GatewayConfig {
	cfg := *r.cfg
	cfg.Name = "gateway-2"
	cfg.Portals = []string{freeport.Address(r.t)}
	startDaemon(r.t, &cfg)
	return &cfg
}

// awaitTwoPaths waits until a gateway reports two target port groups, so that later sessions get no unit attention for that.
func (r *rig) awaitTwoPaths(at *GatewayConfig) {
	h := r.login(at, "probe")
	defer h.Close()
	const header, group = 4, 12
	waitUntil(r.t, at.Name+" knows of both gateways", func() error {
		result, err := h.Do([]byte{0xa3, 0x0a, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0}, 256, nil) // REPORT TARGET PORT GROUPS
		if err == nil && len(result.Data) != header+2*group {
			err = fmt.Errorf("got %x", result.Data)
		}
		return err
	})
}

// host is an initiator with one connection, which it never opens again.
type host struct{ *wire.Host }

func (r *rig) login(to *GatewayConfig, name string) (h host) {
	waitUntil(r.t, "a login succeeds", func() (err error) {
		h.Host, err = wire.Open(r.t.Context(), to.Portals[0], wire.Login{
			Initiator: "iqn.2026-11.com.example:" + name, Target: rigTarget, User: "user", Secret: rigSecret,
		})
		return err
	})
	r.t.Cleanup(h.Close)
	h.Timeout = time.Minute
	h.Multipath = true // the states of the paths change whenever a gateway starts or stops
	must(r.t, h.Ready())
	return h
}

// READ (10) and WRITE (10) of block 0.
var readBlock, writeBlock = []byte{0x28, 0, 0, 0, 0, 0, 0, 0, 1, 0}, []byte{0x2a, 0, 0, 0, 0, 0, 0, 0, 1, 0}

func block(n uint64) []byte { return bytes.Repeat(binary.BigEndian.AppendUint64(nil, n), 512/8) }

func (h host) run(cdb, out []byte) error {
	result, err := h.Do(cdb, 0, out)
	return errors.Join(err, result.Err())
}

// holds returns an error unless block 0 is block(n).
func (h host) holds(n uint64) error {
	result, err := h.Do(readBlock, 512, nil)
	if err = errors.Join(err, result.Err()); err == nil && !bytes.Equal(result.Data, block(n)) {
		err = fmt.Errorf("read %x, want %d", result.Data[:8], n)
	}
	return err
}

// verify writes block(n) and reads it back.
func (h host) verify(n uint64) error { return errors.Join(h.run(writeBlock, block(n)), h.holds(n)) }

// load verifies writes until the result is called, which returns the longest time that one took.
func (h host) load(t *testing.T) (stop func() time.Duration) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	var longest time.Duration
	running.Go(func() {
		for n, last := uint64(1), false; !last; n++ {
			last = ctx.Err() != nil
			began := time.Now()
			if err := h.verify(n); err != nil {
				t.Errorf("write %d: %v", n, err)
				return
			}
			longest = max(longest, time.Since(began))
			time.Sleep(time.Millisecond) // leaves CPU time for the handovers
		}
	})
	t.Cleanup(running.Wait)
	return func() time.Duration {
		cancel()
		running.Wait()
		return longest
	}
}

// Service actions of PERSISTENT RESERVE OUT.
const registerKey, reserve, preempt = 0, 1, 4

// reserveOut sends a PERSISTENT RESERVE OUT for the type Write Exclusive.
func (h host) reserveOut(action, key, serviceKey byte) error {
	list := make([]byte, 24)
	list[7], list[15] = key, serviceKey
	return h.run([]byte{0x5f, action, 1, 0, 0, 0, 0, 0, 24, 0}, list)
}
