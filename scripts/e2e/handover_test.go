//go:build e2e

package e2e

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/scripts/e2e/cluster"
)

// pauseLimit is the longest pause of a handover that the manual allows.
const pauseLimit = 2 * time.Second

// installation is the path from which a gateway takes its next binary, and two builds that take turns there.
type installation struct {
	t      *testing.T
	path   string
	builds [2]string
	// current is the index of the installed build.
	current int
}

// newInstallation installs the program under test. The other build is a copy of other, or of the same program.
func newInstallation(t *testing.T, other string) *installation {
	t.Helper()
	skipForeign(t)
	dir := t.TempDir()
	in := &installation{t: t, path: filepath.Join(dir, "ashlar")}
	for i, from := range []string{underTest(t), cmp.Or(other, underTest(t))} {
		in.builds[i] = filepath.Join(dir, fmt.Sprint("build-", i))
		tool(t, toolMax, "cp", from, in.builds[i])
	}
	must(t, in.install(in.builds[0]))
	return in
}

// otherBuild links the program with another version. With -short it returns "", which saves that time.
func otherBuild(t *testing.T) string {
	if path := os.Getenv("E2E_OTHER_BINARY"); path != "" || testing.Short() {
		return path
	}
	path := filepath.Join(t.TempDir(), "ashlar")
	tool(t, 10*time.Minute, "go", "build", "-o", path,
		"-ldflags", "-X github.com/ashlar-storage/ashlar/internal/machine/daemon.stamp=v9.9.9,000000000000,0", "../../cmd/ashlar")
	return path
}

// env is the environment of a gateway that uses the installation.
func (in *installation) env() []string { return []string{"ASHLAR_INSTALLED_BINARY=" + in.path} }

// install replaces the installed file as a package manager does.
func (in *installation) install(file string) error {
	if err := os.Link(file, in.path+".new"); err != nil {
		return err
	}
	return os.Rename(in.path+".new", in.path)
}

// alternate installs the build that is not installed.
func (in *installation) alternate() error {
	in.current = 1 - in.current
	return in.install(in.builds[in.current])
}

// runs reports whether a process runs the installed build.
func (in *installation) runs(pid int) bool {
	running, err := os.Stat(fmt.Sprintf("/proc/%d/exe", pid))
	installed, _ := os.Stat(in.builds[in.current])
	return err == nil && os.SameFile(running, installed)
}

// handOver moves a gateway to the other build, with all its sessions.
func (in *installation) handOver(ctx context.Context, g cluster.Gateway) (cluster.Handover, error) {
	if err := in.alternate(); err != nil {
		return cluster.Handover{}, err
	}
	h, err := g.HandOver(ctx)
	if err == nil && !in.runs(g.PID) {
		err = fmt.Errorf("the PID %d does not run the installed build after %+v", g.PID, h)
	}
	return h, err
}

// upgradable is a gateway with its installation.
type upgradable struct {
	*installation
	cluster.Gateway
}

// firstGateway returns gateway-1 of a cluster that was started with in.env.
func (in *installation) firstGateway(cl *cluster.Cluster) upgradable {
	in.t.Helper()
	g, err := cl.Gateway(in.t.Context(), "gateway-1")
	must(in.t, err)
	return upgradable{in, g}
}

// twice hands over to the other build and back, so that the state of a resumed session is handed over too.
func (g upgradable) twice(t *testing.T) {
	t.Helper()
	for range 2 {
		_, err := g.handOver(t.Context(), g.Gateway)
		must(t, err)
	}
}

// repeat hands the gateway over again and again until stop is called, which returns the number of handovers.
func (g upgradable) repeat(t *testing.T) (stop func() int) {
	quit, done := make(chan struct{}), make(chan int, 1)
	go func() {
		n := 0
		defer func() { done <- n }()
		for {
			if _, err := g.handOver(context.Background(), g.Gateway); err != nil {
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

// metric is metricOf for the gateway's current metrics.
func (g upgradable) metric(prefix, text string) float64 {
	g.t.Helper()
	page, err := g.Read(g.t.Context(), "/metrics")
	must(g.t, err)
	return metricOf(page, prefix, text)
}

// metricOf returns the sum of a gateway's series that begin with a prefix and contain a text. It is NaN if a value is malformed.
func metricOf(page []byte, prefix, text string) (sum float64) {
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

// connections returns the established connections to a portal as the kernel knows them: the initiator's address and port, and
// the inode of the gateway's socket.
func connections(t *testing.T, portal string) (all []string) {
	t.Helper()
	for line := range strings.Lines(tool(t, toolMax, "ss", "-Htne", "state", "established", "src", portal)) {
		_, inode, _ := strings.Cut(line, "ino:")
		all = append(all, strings.Fields(line)[3]+" "+strings.Fields(inode)[0])
	}
	slices.Sort(all)
	return all
}

// footprint is what a process holds.
type footprint struct {
	descriptors, children int
	// memory is the resident anonymous memory in KiB, and startup the length of the arguments and the environment.
	memory, startup int
}

func footprintOf(t *testing.T, pid int) (f footprint) {
	t.Helper()
	dir := fmt.Sprintf("/proc/%d/", pid)
	read := func(name string) []byte {
		text, err := os.ReadFile(dir + name)
		must(t, err)
		return text
	}
	descriptors, err := os.ReadDir(dir + "fd")
	must(t, err)
	_, memory, _ := bytes.Cut(read("status"), []byte("RssAnon:"))
	_, err = fmt.Sscan(string(memory), &f.memory)
	must(t, err)
	f.descriptors, f.children, f.startup = len(descriptors), len(childrenOf(pid)), len(read("cmdline"))+len(read("environ"))
	return f
}

// childrenOf returns the PIDs of the children of a process, including zombies.
func childrenOf(pid int) (pids []string) {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid))
	for _, name := range threads {
		text, _ := os.ReadFile(name) // empty if the thread has exited
		pids = append(pids, strings.Fields(string(text))...)
	}
	return pids
}

// checkNoGrowth compares the footprints after the first and the last handovers. Each varies with the load, so the smallest of the
// last ones must not exceed the largest of the first ones. Memory may exceed it by a half.
func checkNoGrowth(t *testing.T, all []footprint) {
	t.Helper()
	const n = 10
	if len(all) < 2*n {
		return // too few to tell growth from variation
	}
	for _, c := range []struct {
		name    string
		value   func(footprint) int
		percent int
	}{
		{"descriptors", func(f footprint) int { return f.descriptors }, 100},
		{"children", func(f footprint) int { return f.children }, 100},
		{"bytes of arguments and environment", func(f footprint) int { return f.startup }, 101},
		{"KiB of memory", func(f footprint) int { return f.memory }, 150},
	} {
		var values []int
		for _, f := range all {
			values = append(values, c.value(f))
		}
		first, last := values[:n], values[len(values)-n:]
		t.Logf("%s: first %v, last %v", c.name, first, last)
		if 100*slices.Min(last) > c.percent*slices.Max(first) {
			t.Errorf("the gateway's %s grow: %v", c.name, values)
		}
	}
}
