package scenario

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/cli"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/internal/testsupport/transcript"
)

const mib = 1 << 20

// waitMax limits each wait. It is long enough to move all replicas.
const waitMax = 5 * time.Minute

// These are settings of the step "cluster".
const (
	// threeDisks is an open cluster with one metaserver and one gateway.
	threeDisks = "small open workers=0"
	// closed is the same with certificates.
	closed = "small workers=0"
	// noDisks is an open cluster to which the test adds its disks, and which reacts to a full one within seconds.
	noDisks = "open chunkservers=0 gateways=1 workers=0 metaserver.copysets-per-chunkserver=6 " +
		"disk=424MiB chunkserver.reserve-bytes=100663296 chunkserver.capacity-bytes=1073741824 chunkserver.checkpoint-every=1s"
)

// diskSize is the size of a disk in noDisks. The raft log starts with 40 MiB of it, and writes are refused below the reserve of
// 96 MiB and a margin, which is a sixteenth of the configured capacity.
const diskSize = 424 * mib

// rack is a cluster with its administrator.
type rack struct {
	*testcluster.Cluster
	t      *testing.T
	script *transcript.Script
	// on selects the cluster in a step. It is empty for the first one.
	on string
}

// newRack starts a cluster with the given settings. Call it inside scenario.
func newRack(t *testing.T, settings ...string) *rack {
	t.Helper()
	s := transcript.New(t)
	t.Cleanup(func() {
		steps := s.String()
		if t.Failed() {
			t.Logf("the last steps:\n%s", steps[max(0, len(steps)-4000):])
		}
	})
	s.Must("cluster %s", strings.Join(settings, " "))
	return &rack{Cluster: s.Cluster(), t: t, script: s}
}

// second starts a second cluster, which shares $DIR with the first.
func (r *rack) second(settings string) *rack {
	r.t.Helper()
	r.script.Must("cluster name=b %s", settings)
	return &rack{Cluster: r.script.Named("b"), t: r.t, script: r.script, on: "on b "}
}

// scenario runs f in virtual time, in parallel with other tests. "make test" skips it.
func scenario(t *testing.T, f func(*testing.T)) {
	testenv.Slow(t)
	mainScenario(t, f)
}

// mainScenario is scenario for the few that "make test" runs: one for each common task or fault.
func mainScenario(t *testing.T, f func(*testing.T)) {
	t.Parallel()
	simnet.Test(t, f)
}

// sizedScenario is scenario for a volume with the given bytes of data. Its replicas and logs are in memory, so a large one
// runs alone and with frequent garbage collections. The race detector would multiply that memory, and gets only small ones.
func sizedScenario(t *testing.T, size int64, f func(*testing.T)) {
	if size < 256*mib {
		scenario(t, f)
		return
	}
	testenv.Slow(t)
	if testenv.Race {
		t.Skip("needs too much memory with the race detector")
	}
	defer debug.FreeOSMemory()
	defer debug.SetGCPercent(debug.SetGCPercent(25))
	simnet.Test(t, f)
}

// long skips a test under -short.
func long(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("long test: run make test-long")
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// says checks that out contains all texts.
func says(t *testing.T, out string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !strings.Contains(out, text) {
			t.Errorf("%q is missing in: %s", text, out)
		}
	}
}

// run runs a command that must succeed, and returns its stdout.
func (r *rack) run(format string, args ...any) string {
	r.t.Helper()
	return r.script.Must(r.on+"ashlar "+format, args...)
}

// try runs a command that may fail.
func (r *rack) try(line string) transcript.Result {
	r.t.Helper()
	return r.script.Do(r.on + "ashlar " + line)
}

// refused runs a command that must fail, and print the given texts.
func (r *rack) refused(line string, texts ...string) {
	r.t.Helper()
	result := r.try(line)
	if result.Err == nil || strings.Contains(result.Stderr, "rpc error") {
		r.t.Fatalf("%s is not refused properly:\n%s", line, result.Output)
	}
	says(r.t, result.Stdout+result.Stderr, texts...)
}

// decode runs a command, and decodes its JSON output.
func (r *rack) decode(line string, to any) {
	r.t.Helper()
	must(r.t, json.Unmarshal([]byte(r.run("%s -o json", line)), to))
}

// background starts a command that runs beside the test. When it ends, a pipe in stdout is closed, and the
// channel gets its result.
func (r *rack) background(ctx context.Context, stdout io.Writer, line string) <-chan error {
	root := &cobra.Command{Use: "ashlar", SilenceUsage: true}
	root.AddCommand(cli.Commands()...)
	root.AddCommand(cli.ConsoleCommand())
	root.SetOut(stdout)
	root.SetErr(io.Discard)
	args := append(strings.Fields(line), "--meta", strings.Join(r.MetaAddresses(), ","))
	if files, _ := os.ReadDir(r.Machines[0].IdentityDir); len(files) > 0 { // there are none in an open cluster
		args = append(args, "--identity-dir", r.Machines[0].IdentityDir)
	}
	done := make(chan error, 1)
	go func() {
		err := cli.Execute(ctx, root, args)
		if pipe, ok := stdout.(*io.PipeWriter); ok {
			pipe.CloseWithError(err)
		}
		done <- err
	}()
	return done
}

// await waits until something has happened.
func (r *rack) await(event string, happened func() bool) {
	r.t.Helper()
	r.Await(event, waitMax, func() error {
		if happened() {
			return nil
		}
		return errors.New("it has not happened")
	})
}

// clusterStatus is the result of "cluster status".
type clusterStatus = *metav1.ClusterStatusReply

// status returns the status as soon as a metaserver responds.
func (r *rack) status() clusterStatus {
	r.t.Helper()
	return r.AwaitStatus("a status", waitMax, func(clusterStatus) bool { return true })
}

func (r *rack) healthy() {
	r.t.Helper()
	r.AwaitHealthy(waitMax)
}

func hasProblem(s clusterStatus, text string) bool {
	return slices.ContainsFunc(s.GetProblems(), func(p string) bool { return strings.Contains(p, text) })
}

// awaitProblem waits until a problem contains a text.
func (r *rack) awaitProblem(text string) {
	r.t.Helper()
	r.AwaitStatus("the problem "+text, time.Minute, func(s clusterStatus) bool { return hasProblem(s, text) })
}

// addDisk starts a chunkserver on a new machine.
func (r *rack) addDisk(zone string, adjust ...func(*testcluster.Chunkserver)) *testcluster.Chunkserver {
	r.t.Helper()
	r.script.Comment("a new disk in zone %s", zone)
	m := r.AddMachine()
	m.Zone = zone
	return r.AddChunkserver(m, adjust...)
}

// addDisks adds a disk to each zone.
func (r *rack) addDisks(zones ...string) {
	r.t.Helper()
	for _, zone := range zones {
		r.addDisk(zone)
	}
}

// ofSize makes addDisk use a file system of the given size.
func ofSize(size int64) func(*testcluster.Chunkserver) {
	return func(s *testcluster.Chunkserver) { s.Disk.Resize(size) }
}

// restart starts a chunkserver again, and waits until it is ready.
func restart(s *testcluster.Chunkserver) {
	s.Start()
	s.AwaitReady()
}

// replaceDisk kills a chunkserver, and starts it on an empty disk.
func replaceDisk(s *testcluster.Chunkserver) {
	s.LoseDisk()
	restart(s)
}

// restartMetaservers kills all metaservers, and starts them again.
func (r *rack) restartMetaservers() {
	for _, m := range r.Metaservers {
		m.Kill()
	}
	for _, m := range r.Metaservers {
		m.Start()
	}
}

// reported returns what the status says about the newest chunkserver at the address of s.
func reported(status clusterStatus, s *testcluster.Chunkserver) (found *metav1.Chunkserver) {
	for _, c := range status.GetChunkservers() {
		if c.GetAddress() == s.Address && c.GetId() > found.GetId() {
			found = c
		}
	}
	return found
}

func (r *rack) id(s *testcluster.Chunkserver) uint64 {
	r.t.Helper()
	return reported(r.status(), s).GetId()
}

func (r *rack) copysets() []*metav1.Copyset {
	r.t.Helper()
	reply, err := r.Admin.ListCopysets(r.t.Context(), &metav1.ListCopysetsRequest{})
	must(r.t, err)
	return reply.GetCopysets()
}

// settled reports whether there are copysets, no replica moves, and the members of each copyset meet a condition.
func (r *rack) settled(good func([]*metav1.Peer) bool) bool {
	r.t.Helper()
	all := r.copysets()
	return len(all) > 0 && !slices.ContainsFunc(all, func(c *metav1.Copyset) bool { return c.GetOperation() != nil || !good(c.GetPeers()) })
}

// compareAllReplicas fails the test unless the replicas of each copyset are identical.
func (r *rack) compareAllReplicas() {
	r.t.Helper()
	all := r.copysets()
	if len(all) == 0 {
		r.t.Fatal("no copysets are listed")
	}
	for _, c := range all {
		if len(c.GetPeers()) > 1 || c.GetPool() == "default" { // the pool of addPool has one replica
			r.run("copyset verify %d", c.GetId())
		}
	}
}
