package e2e

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
)

// PauseLimit is the longest pause of a handover that the manual allows.
const PauseLimit = 2 * time.Second

// Installation is the path from which a gateway takes its next binary, and two builds that take turns there.
type Installation struct {
	t      *testing.T
	Path   string
	Builds [2]string
	// current is the index of the installed build.
	current int
}

// NewInstallation installs the program under test. The other build is a copy of other, or of the same program.
func NewInstallation(t *testing.T, other string) *Installation {
	t.Helper()
	SkipForeign(t)
	dir := t.TempDir()
	in := &Installation{t: t, Path: filepath.Join(dir, "ashlar")}
	for i, from := range []string{Binary(t), cmp.Or(other, Binary(t))} {
		in.Builds[i] = filepath.Join(dir, fmt.Sprint("build-", i))
		Tool(t, ToolMax, "cp", from, in.Builds[i])
	}
	Must(t, in.Install(in.Builds[0]))
	return in
}

// Env is the environment of a gateway that uses the installation.
func (in *Installation) Env() []string { return []string{"ASHLAR_INSTALLED_BINARY=" + in.Path} }

// Install replaces the installed file as a package manager does.
func (in *Installation) Install(file string) error {
	if err := os.Link(file, in.Path+".new"); err != nil {
		return err
	}
	return os.Rename(in.Path+".new", in.Path)
}

// alternate installs the build that is not installed.
func (in *Installation) alternate() error {
	in.current = 1 - in.current
	return in.Install(in.Builds[in.current])
}

// Runs reports whether a process runs the installed build.
func (in *Installation) Runs(pid int) bool {
	running, err := os.Stat(fmt.Sprintf("/proc/%d/exe", pid))
	installed, _ := os.Stat(in.Builds[in.current])
	return err == nil && os.SameFile(running, installed)
}

// Upgrade moves a gateway to the other build, with all its sessions.
func (in *Installation) Upgrade(ctx context.Context, g cluster.Gateway) (cluster.Handover, error) {
	if err := in.alternate(); err != nil {
		return cluster.Handover{}, err
	}
	h, err := g.HandOver(ctx)
	if err == nil && !in.Runs(g.PID) {
		err = fmt.Errorf("the PID %d does not run the installed build after %+v", g.PID, h)
	}
	return h, err
}

// Upgradable is a gateway with its installation.
type Upgradable struct {
	*Installation
	cluster.Gateway
}

// FirstGateway returns gateway-1 of a cluster that was started with in.Env.
func (in *Installation) FirstGateway(cl *cluster.Cluster) Upgradable {
	in.t.Helper()
	g, err := cl.Gateway(in.t.Context(), "gateway-1")
	Must(in.t, err)
	return Upgradable{Installation: in, Gateway: g}
}

// Twice hands over to the other build and back, so that the state of a resumed session is handed over too.
func (g Upgradable) Twice(t *testing.T) {
	t.Helper()
	for range 2 {
		_, err := g.Upgrade(t.Context(), g.Gateway)
		Must(t, err)
	}
}

// Repeat hands the gateway over again and again until stop is called, which returns the number of handovers.
func (g Upgradable) Repeat(t *testing.T) (stop func() int) {
	quit, done := make(chan struct{}), make(chan int, 1)
	go func() {
		n := 0
		defer func() { done <- n }()
		for {
			if _, err := g.Upgrade(context.Background(), g.Gateway); err != nil {
				t.Error(err)
				return
			}
			n++
			select {
			case <-quit:
				return
			case <-time.After(100 * time.Millisecond):
			}
		}
	}()
	stop = sync.OnceValue(func() int { close(quit); return <-done })
	t.Cleanup(func() { stop() })
	return stop
}

// Metric is MetricOf for the gateway's current metrics.
func (g Upgradable) Metric(prefix, text string) float64 {
	g.t.Helper()
	page, err := g.Read(g.t.Context(), "/metrics")
	Must(g.t, err)
	return MetricOf(page, prefix, text)
}

// MetricOf returns the sum of a gateway's series that begin with a prefix and contain a text. It is NaN if a value is malformed.
func MetricOf(page []byte, prefix, text string) (sum float64) {
	for line := range strings.Lines(string(page)) {
		if strings.HasPrefix(line, "ashlar_gateway_"+prefix) && strings.Contains(line, text) {
			v, err := strconv.ParseFloat(strings.TrimSpace(line[strings.LastIndexByte(line, ' '):]), 64)
			if err != nil {
				return math.NaN()
			}
			sum += v
		}
	}
	return sum
}

// ChildrenOf returns the PIDs of the children of a process, including zombies.
func ChildrenOf(pid int) (pids []string) {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid))
	for _, name := range threads {
		text, _ := os.ReadFile(name) // empty if the thread has exited
		pids = append(pids, strings.Fields(string(text))...)
	}
	return pids
}

// Begin installs the other build and sends SIGHUP.
func (g Upgradable) Begin(t *testing.T) (wait func() (cluster.Handover, error)) {
	t.Helper()
	Must(t, g.alternate())
	wait, err := g.StartHandover(t.Context())
	Must(t, err)
	return wait
}
