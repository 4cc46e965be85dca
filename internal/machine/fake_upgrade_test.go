package machine

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"google.golang.org/grpc"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// v2 is the file name and the version of a copy of the test binary, which stands for another release.
const v2 = "v2"

var secondDir string

var secondBuild = sync.OnceValues(func() (path string, err error) {
	if secondDir, err = os.MkdirTemp("", "ashlar-test"); err != nil {
		return "", err
	}
	path = filepath.Join(secondDir, v2)
	return path, exec.Command("cp", self(), path).Run() // a file that this process writes could be open in a forked child
})

func removeSecondBuild() { os.RemoveAll(secondDir) }

// becomeSecondBuild gives the copy its version, and other defaults for every daemon. Files make it faulty.
func becomeSecondBuild(dir string) {
	if path, _ := os.Executable(); filepath.Base(path) != v2 {
		return
	}
	daemon.Version = v2
	for _, r := range []*daemon.Role{&daemon.Etcd, &daemon.Metaserver, &daemon.Chunkserver, &daemon.Gateway} {
		old := r.Config
		r.Config = func() daemon.Config {
			c := old()
			c.Base().LogLevel = "debug"
			return c
		}
	}
	switch fault, _ := os.ReadFile(filepath.Join(dir, "v2.fault")); string(fault) {
	case "format":
		stateFormats = []int{2}
	case "state":
		if in, _ := io.ReadAll(os.Stdin); len(in) > 0 {
			fmt.Fprintln(os.Stderr, "ashlar: unknown key")
			syscall.Exit(1)
		}
	}
}

// fakeHandover re-executes the process at SIGHUP, unless the file gateway.refuse exists. It reports whether that has happened.
func fakeHandover(dir string, events io.Writer, mux *http.ServeMux) (resumed bool) {
	h := daemon.HandoverStatus{State: daemon.HandoverNone}
	resumed = json.Unmarshal([]byte(os.Getenv("TEST_HANDOVER")), &h) == nil
	h.Version = daemon.Version
	var shown atomic.Pointer[daemon.HandoverStatus]
	shown.Store(new(h))
	mux.HandleFunc("/handover", func(w http.ResponseWriter, _ *http.Request) { json.NewEncoder(w).Encode(shown.Load()) })
	hangup := make(chan os.Signal, 1)
	signal.Notify(hangup, syscall.SIGHUP)
	go func() {
		runtime.LockOSThread() // the signal for the parent's death belongs to a thread
		for range hangup {
			h.Attempts++
			if why, err := os.ReadFile(filepath.Join(dir, "gateway.refuse")); err == nil {
				h.State = daemon.HandoverRefused
				h.Reason = string(why)
				shown.Store(new(h))
				continue
			}
			fmt.Fprintln(events, "handover gateway")
			h.State = daemon.HandoverDone
			h.Reason = ""
			h.PauseMs = 7
			text, _ := json.Marshal(h)
			os.Setenv("TEST_HANDOVER", string(text))
			syscall.RawSyscall(syscall.SYS_PRCTL, syscall.PR_SET_PDEATHSIG, uintptr(syscall.SIGKILL), 0)
			syscall.Exec(os.Getenv(daemon.InstalledBinaryEnv), os.Args, os.Environ())
		}
	}()
	return resumed
}

// chatter logs numbered lines while a file exists. A line is incomplete most of the time.
func chatter(file string) {
	for n := 0; ; n++ {
		if _, err := os.Stat(file); err != nil {
			return
		}
		fmt.Fprint(os.Stderr, `{"n":`)
		time.Sleep(2 * time.Millisecond)
		fmt.Fprintf(os.Stderr, "%d}\n", n)
	}
}

// install replaces the installed binary, and returns its version.
func (r *rig) install(path string) (version string) {
	version = daemon.Version
	if path == v2 {
		var err error
		path, err = secondBuild()
		check(r.t, err)
		version = v2
	}
	check(r.t, os.Symlink(path, r.path("ashlar.new")))
	check(r.t, os.Rename(r.path("ashlar.new"), r.path("ashlar")))
	return version
}

// upgrade gives the order through the socket, and returns its outcome.
func (r *rig) upgrade(version string, restartGateway bool) *metav1.OrderStatus {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), hangGuard)
	defer cancel()
	o, err := Upgrade(ctx, r.cfg, &metav1.UpgradeOrder{Version: version}, restartGateway, func(string) {})
	check(r.t, err)
	return o
}

// expect checks that an order is done or, if failure is not empty, has failed with that text.
func (r *rig) expect(o *metav1.OrderStatus, failure string) {
	r.t.Helper()
	if (o.GetState() == apistate.OrderDone) != (failure == "") || !strings.Contains(o.GetError(), failure) {
		r.t.Fatalf("the order is %v, but the expected failure is %q", o, failure)
	}
}

// takeEvents returns the events since the last call, without PIDs and repetitions.
func (r *rig) takeEvents() string {
	all := r.read("events")
	var events []string
	for line := range strings.Lines(all[r.taken:]) {
		if e := strings.Join(strings.Fields(line)[:2], " "); len(events) == 0 || e != events[len(events)-1] {
			events = append(events, e)
		}
	}
	r.taken = len(all)
	return strings.Join(events, ", ")
}

// fakeCluster is a metaserver that repeats one reply.
type fakeCluster struct {
	metav1.UnimplementedTrustServer
	metav1.UnimplementedNodeServer
	reply   atomic.Pointer[metav1.ReportMachineReply]
	report  atomic.Pointer[metav1.ReportMachineRequest]
	reports atomic.Int32
}

func (c *fakeCluster) ReportMachine(_ context.Context, r *metav1.ReportMachineRequest) (*metav1.ReportMachineReply, error) {
	c.report.Store(r)
	c.reports.Add(1)
	return c.reply.Load(), nil
}

func (c *fakeCluster) ShowReservations(context.Context, *metav1.ShowReservationsRequest) (*metav1.VolumeReservations, error) {
	return &metav1.VolumeReservations{}, nil
}

func (c *fakeCluster) give(o *metav1.MachineOrder) {
	c.reply.Store(&metav1.ReportMachineReply{Order: o})
}

// serveCluster starts a metaserver for a machine that has none.
func (r *rig) serveCluster() *fakeCluster {
	id, err := trust.Open(r.cfg.IdentityDir, trust.Metaserver, nil)
	check(r.t, err)
	l, err := net.Listen("tcp", r.cfg.MetaAddress())
	check(r.t, err)
	c := &fakeCluster{}
	server := grpc.NewServer(id.ServerOption())
	c.give(nil)
	metav1.RegisterTrustServer(server, c)
	metav1.RegisterNodeServer(server, c)
	go server.Serve(l)
	r.t.Cleanup(server.Stop)
	return c
}

// outcome gives an order from the cluster, and waits until a report shows that it has ended.
func (r *rig) outcome(c *fakeCluster, o *metav1.MachineOrder) (status *metav1.OrderStatus) {
	r.t.Helper()
	c.give(o)
	r.await("order "+o.GetId(), func(*State) bool {
		status = c.report.Load().GetOrder()
		return status.GetId() == o.GetId() && status.GetState() != apistate.OrderRunning
	})
	return status
}
