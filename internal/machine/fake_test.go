package machine

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/trust/trusttest"
)

// TestMain makes the test binary the supervisor and its daemons.
func TestMain(m *testing.M) {
	dir := os.Getenv("TEST_MACHINE")
	if dir == "" {
		status := m.Run()
		removeSecondBuild()
		os.Exit(status)
	}
	becomeSecondBuild(dir)
	if _, err := os.Stat(filepath.Join(dir, "elections")); err != nil {
		electionsMax = 0
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	var err error
	switch {
	case os.Args[len(os.Args)-1] == "--"+checkFlag:
		err = checkExec(os.Stdin, os.Stdout)
	case os.Args[1] == "machine":
		limit, _ := time.ParseDuration(os.Args[2])
		err = run(ctx, filepath.Join(dir, "machine.yaml"), limit, os.Stderr)
	default:
		err = fakeDaemon(ctx, dir, os.Args[1], os.Args[2:])
	}
	stop()
	if err != nil {
		fmt.Fprintf(os.Stderr, "ashlar: %v\n", err)
		syscall.Exit(1)
	}
	syscall.Exit(0) // without the race detector's pause
}

// fakeDaemon reads its configuration, and appends to the file "events" when it starts and stops. It fails while the file
// ROLE.fail or ROLE.VERSION.fail exists, and does not finish its stop while ROLE.hang exists. It logs numbered lines while
// ROLE.chatter exists.
func fakeDaemon(ctx context.Context, dir, role string, args []string) error {
	address := args[1] // of the console
	if i := slices.IndexFunc(daemon.Roles, func(r daemon.Role) bool { return r.Name == role }); i >= 0 {
		cfg, err := daemon.Roles[i].ConfigOf(args, os.Environ(), "/")
		if err != nil {
			return err
		}
		address = cfg.Base().AdminListen
	}
	for _, name := range []string{role + ".fail", role + "." + daemon.Version + ".fail"} {
		if text, err := os.ReadFile(filepath.Join(dir, name)); err == nil {
			return fmt.Errorf("%s: %s", role, text)
		}
	}
	events, err := os.OpenFile(filepath.Join(dir, "events"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o666)
	if err != nil {
		return err
	}
	mux := http.NewServeMux()
	mux.HandleFunc("/readyz", func(http.ResponseWriter, *http.Request) { fmt.Fprintf(events, "ready %s\n", role) })
	if role != roleGateway || !fakeHandover(dir, events, mux) {
		fmt.Fprintf(events, "start %s %d\n", role, os.Getpid())
	}
	go chatter(filepath.Join(dir, role+".chatter"))
	fmt.Fprintln(os.Stderr, `{"msg":"hello"}`)
	l, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	go http.Serve(l, mux) //nolint:errcheck // ends with the process
	<-ctx.Done()
	fmt.Fprintf(events, "stop %s\n", role)
	for ; ; time.Sleep(10 * time.Millisecond) {
		if _, err := os.Stat(filepath.Join(dir, role+".hang")); err != nil {
			fmt.Fprintf(events, "exit %s\n", role)
			return nil //nolint:nilerr // the missing file is the signal to exit
		}
	}
}

// rig is a machine with fake daemons, on a loopback address of its own.
type rig struct {
	t   *testing.T
	dir string
	cfg *Config
	cmd *exec.Cmd
	// taken is the length of the events that takeEvents has returned.
	taken int
}

// newRig returns a stopped machine that has a certificate.
func newRig(t *testing.T, roles ...string) *rig {
	t.Parallel()
	r := &rig{t: t, dir: t.TempDir(), cfg: Default()}
	r.cfg.Name = "m1"
	r.cfg.Zone = "z"
	r.cfg.Address = fmt.Sprintf("127.%d.%d.1", 1+rand.N(254), rand.N(256))
	r.cfg.Dir, r.cfg.IdentityDir, r.cfg.Roles = r.path("lib"), trusttest.Closed(t).Dir(t, time.Now(), trust.Roles...), roles
	if r.cfg.Has(trust.Chunkserver) {
		r.cfg.Disks = []Disk{{Number: 1, Dir: r.path("d1")}}
	}
	r.install(self())
	t.Cleanup(func() {
		if r.cmd != nil {
			_ = r.cmd.Process.Kill()
			_ = r.cmd.Wait()
		}
		if t.Failed() {
			t.Log(r.read("log"))
		}
	})
	return r
}

func (r *rig) path(name string) string { return filepath.Join(r.dir, name) }

func (r *rig) read(name string) string {
	text, _ := os.ReadFile(r.path(name))
	return string(text)
}

func (r *rig) write(name, text string) { check(r.t, os.WriteFile(r.path(name), []byte(text), 0o644)) }

func (r *rig) save() { check(r.t, r.cfg.Save(r.path("machine.yaml"))) }

func (r *rig) command(stopMax time.Duration, env ...string) *exec.Cmd {
	cmd := exec.Command(r.path("ashlar"), "machine", stopMax.String())
	cmd.Env = append(append(os.Environ(), "TEST_MACHINE="+r.dir, "GOMAXPROCS=1"), env...)
	return cmd
}

// start starts the supervisor with the file as it is.
func (r *rig) start(stopMax time.Duration, env ...string) {
	log, err := os.OpenFile(r.path("log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	check(r.t, err)
	defer log.Close()
	r.cmd = r.command(stopMax, env...)
	r.cmd.Stderr = log
	check(r.t, r.cmd.Start())
}

// stop stops the supervisor, which must succeed.
func (r *rig) stop() {
	check(r.t, r.cmd.Process.Signal(syscall.SIGTERM))
	check(r.t, r.cmd.Wait())
}

const hangGuard = 2 * time.Minute

// await waits until the supervisor's state meets a condition.
func (r *rig) await(what string, ok func(*State) bool) *State {
	r.t.Helper()
	var s *State
	testenv.Poll{Limit: hangGuard, Every: 20 * time.Millisecond}.Succeeds(r.t, what, func() (err error) {
		s, err = Status(r.cfg)
		if err == nil && !ok(s) {
			return fmt.Errorf("the state is %+v", s)
		}
		return err
	})
	return s
}

func (r *rig) awaitReady() *State {
	r.t.Helper()
	return r.await("all daemons", func(s *State) bool { return s.Applied == r.cfg.Version() && s.Ready() == nil })
}

// awaitReason waits until a daemon has a state, with a reason that contains the given text.
func (r *rig) awaitReason(name, state, text string) {
	r.t.Helper()
	r.await(text, func(s *State) bool {
		return s.Daemon(name).GetState() == state && strings.Contains(s.Daemon(name).GetError(), text)
	})
}

// pids returns the processes that were started for a role.
func (r *rig) pids(role string) (pids []int) {
	for line := range strings.Lines(r.read("events")) {
		var pid int
		if _, err := fmt.Sscanf(line, "start "+role+" %d", &pid); err == nil {
			pids = append(pids, pid)
		}
	}
	return pids
}

func alive(pid int) bool {
	line, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid)) // empty for a zombie
	return len(line) > 0
}
