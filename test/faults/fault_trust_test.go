//go:build e2e

package faults

import (
	"bytes"
	"context"
	"encoding/json"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/storage/stream"
	"github.com/ashlar-storage/ashlar/storage/stream/streamtest"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const day = 24 * time.Hour

// TestFaultClosing takes a cluster under load from open to closed, encrypts its data, replaces its authority and
// removes a machine with leaders and the host's gateway.
func TestFaultClosing(t *testing.T) {
	f := newFleet(t)
	r := f.serve()
	step := func(name string) {
		t.Helper()
		r.Flow(200)
		r.Check(name, controlPause)
	}
	e2e.Says(t, f.init(), `"access": "mixed"`)
	f.on("script", "volume list")
	f.refused("script", "user create eve --role admin", "needs a certificate or token")
	f.join("c3", "gateway") // its chunkserver goes on without a certificate
	f.refused("m1", "cluster set access closed", "chunkserver 1", "chunkserver 3", "gateway g1", "metaserver "+f.daemons["m2/metaserver"].listen)
	f.logs("c3/chunkserver", "lacks the role of this daemon")
	step("mixed")
	f.joinAll()
	f.user("anna", "admin")
	f.await("all daemons have certificates", func() bool { return strings.Contains(f.on("anna", "cluster settings -o json"), `"strangers": []`) })
	step("joined")
	f.on("anna", "cluster set access closed")
	f.refused("script", "volume list", "ashlar context add")
	step("closed")
	f.on("anna", "cluster set encrypt-data on")
	step("encrypted")

	old := f.open("c1", trust.Chunkserver).State().GetAuthorities()[0]
	f.on("m1", "cluster rotate-ca")
	f.await("c1 trusts a new authority alone", func() bool {
		now := f.open("c1", trust.Chunkserver).State().GetAuthorities()
		return len(now) == 1 && !bytes.Equal(now[0], old)
	})
	e2e.Says(t, f.on("anna", "copyset verify 1"), "hold the same")
	step("new authority")

	r.Aborts = true
	f.on("anna", "machine remove --yes c3")
	for _, name := range []string{"c3/chunkserver", "c3/gateway"} {
		f.await(name+" has stopped", func() bool { return strings.Contains(f.log(name), "ashlar: the machine was removed") })
	}
	step("c3 removed")
	f.refused("anna", "machine remove m1 --force", "ashlar etcd runs on m1")
	f.refused("anna", "machine remove c2", "no quorum", "--force")
	e2e.Says(t, f.on("anna", "cluster audit --by anna"), "SetTrust", "ACCESS_CLOSED", `RemoveMachine`, `{"name":"c3",`)
	r.Stop()
	r.Verify("at the end")
}

// shifted builds the program with a clock for certificates that is off by the time in the environment variable SHIFT.
func shifted(t *testing.T) string {
	dir := t.TempDir()
	root, err := filepath.Abs("../..")
	e2e.Must(t, err)
	pkg := root + "/storage/trust/"
	files := map[string]string{pkg + "shift.go": root + "/test/faults/testdata/shift.go.txt"}
	for _, name := range []string{"identity.go", "request.go"} {
		source, err := os.ReadFile(pkg + name)
		e2e.Must(t, err)
		const now = "time.Now()"
		if n := bytes.Count(source, []byte(now)); n != 1 {
			t.Fatalf("%s reads the clock %d times, want once", name, n)
		}
		files[pkg+name] = filepath.Join(dir, name)
		e2e.Must(t, os.WriteFile(files[pkg+name], bytes.Replace(source, []byte(now), []byte(now+".Add(shift)"), 1), 0o600))
	}
	overlay, err := json.Marshal(map[string]any{"Replace": files})
	e2e.Must(t, err)
	e2e.Must(t, os.WriteFile(dir+"/overlay.json", overlay, 0o600))
	e2e.Tool(t, 15*time.Minute, "go", "build", "-ldflags=-s", "-overlay", dir+"/overlay.json", "-o", dir+"/ashlar", root+"/cmd/ashlar")
	return dir + "/ashlar"
}

// TestFaultCertificates: I/O goes on with clocks that are a year off, with thousands of new links, and without a
// metaserver when renewals are due. One chunkserver is down meanwhile, so each write needs both others.
func TestFaultCertificates(t *testing.T) {
	program := shifted(t)
	f, r := closedFleet(t)
	crowd(t, f.open("g1", trust.Gateway), f.daemons["c1/chunkserver"].listen, 4096)
	r.Flow(50)
	r.Check("4,096 links", 0)

	f.kill("c2/chunkserver")
	f.daemons["c1/chunkserver"].binary = program
	for _, shift := range []time.Duration{400 * day, -400 * day} {
		t.Setenv("SHIFT", shift.String())
		f.kill("c1/chunkserver")
		f.start("c1/chunkserver")
		r.Flow(200)
		f.await("the status names the clock", func() bool { return strings.Contains(f.on("m1", "cluster status"), "The clock of c1 is wrong") })
		r.Check("the clock of c1 is off by "+shift.String(), 0)
	}
	f.logs("c1/chunkserver", "correct the wrong clock")
	join := f.command("late", "machine join "+f.on("m1", "machine token --roles gateway"))
	join.Path = program
	out, _ := join.CombinedOutput()
	e2e.Says(t, string(out), "the machine's clock shows", "correct the wrong clock")

	a := f.authority()
	f.kill("m1/metaserver", "m2/metaserver")
	for _, machine := range []string{"c1", "c2", "c3"} {
		f.sign(a, f.open(machine, trust.Chunkserver).Machine(), 40*day)
	}
	f.kill("c1/chunkserver")
	f.daemons["c1/chunkserver"].binary = e2e.Binary(t)
	f.start("c1/chunkserver", "c2/chunkserver")
	r.Flow(200)
	r.Check("renewals are due without a metaserver", 0)
	f.start("m1/metaserver", "m2/metaserver")
	for _, machine := range []string{"c1", "c2", "c3"} {
		f.await(machine+" has renewed", func() bool { return time.Until(f.open(machine, trust.Chunkserver).Expires()) > trust.Life-day })
	}
	r.Stop()
	r.Verify("at the end")
}

// crowd begins n streams at once, and ends them when all stand. Like a gateway it dials again after a failure.
func crowd(t *testing.T, id *trust.Identity, address string, n int) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	hello := stream.Hello{Purpose: stream.Chunk, Cluster: [16]byte(id.State().GetClusterId())}
	began := time.Now()
	var dials, streams sync.WaitGroup
	var standing atomic.Int64
	for range n {
		dials.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(rand.N(10 * time.Second)) { // the callers share a processor here
				if c, err := stream.Dial(ctx, id, address, hello, 0); err == nil {
					standing.Add(1)
					streams.Go(func() { _ = c.Run(ctx, &streamtest.Queue{}, func([]byte) error { return nil }, nil) })
					return
				}
			}
		})
	}
	dials.Wait()
	t.Logf("%d links after %v", standing.Load(), time.Since(began).Round(time.Millisecond))
	if standing.Load() != int64(n) {
		t.Errorf("want %d", n)
	}
	cancel()
	streams.Wait()
}

// TestFaultTrustInterrupted interrupts init, join and a rotation, and then loses etcd and the certificates of
// two machines. The backup is from before a removal and the rotation.
func TestFaultTrustInterrupted(t *testing.T) {
	f := newFleet(t)
	// A command that is killed after the answer leaves the record without the files.
	f.on("lost", "cluster init --name m1 --seal-key-file "+f.path("seal.key"))
	f.init()
	join := "machine join --name thief " + f.on("m1", "machine token --roles metaserver")
	for _, missing := range [][]string{{"trust.json", "machine.pem", "seal.key"}, {"trust.json", "machine.pem"}, {"trust.json"}, nil, nil} {
		f.on("thief", join)
		for _, name := range missing {
			e2e.Must(t, os.Remove(f.identity("thief")+"/"+name))
		}
	}
	if list := f.on("thief", "machine list"); strings.Count(list, "\n") != 3 {
		t.Errorf("two machines have joined: %s", list)
	}
	f.joinAll()
	f.user("anna", "viewer")
	r := f.serve()
	f.records()
	f.on("m1", "machine remove --yes thief")
	f.refused("thief", join, "was already used")

	f.kill("g1/gateway") // the first step waits for it
	f.refused("m1", "cluster rotate-ca --timeout 3s", "continues in the background", "g1")
	for _, step := range []string{"step 1", "step 2"} {
		f.await(step, func() bool {
			out := f.on("m1", "cluster settings")
			return strings.Contains(out, step) || !strings.Contains(out, "Rotation")
		})
		f.kill("m1/metaserver", "m2/metaserver", "g1/gateway")
		f.start("m1/metaserver", "m2/metaserver", "g1/gateway")
	}
	rotated := func() bool {
		out := f.on("m1", "cluster settings")
		return !strings.Contains(out, "Rotation") && !strings.Contains(out, "Not confirmed")
	}
	f.await("the rotation has ended", rotated)

	f.kill(control...)
	e2e.Must(t, os.RemoveAll(f.path("m1/etcd")))
	for _, name := range control {
		f.launch(name)
	}
	f.refused("script", "recover --yes --metadata-file "+f.path("backup.gz"), "needs a certificate or token")
	f.on("m1", "recover --yes --older --metadata-file "+f.path("backup.gz"))
	f.refused("thief", "volume list", "ashlar machine join")
	if list := f.on("m1", "machine list"); strings.Contains(list, "thief") {
		t.Errorf("the restore has brought back a removed machine:\n%s", list)
	}
	f.await("the authority whose key was lost is replaced", rotated)
	e2e.Says(t, f.on("anna", "cluster settings"), "closed")
	e2e.Says(t, f.on("m1", "cluster audit"), "CreateVolume", "Restore")

	f.kill(control...)
	e2e.Must(t, os.RemoveAll(f.identity("m1")))
	f.kill("c1/chunkserver")
	e2e.Must(t, os.RemoveAll(f.identity("c1")))
	f.start("c1/chunkserver")
	f.start("m1/etcd", "m1/metaserver")
	f.await("a chunkserver without a certificate stops", func() bool { return strings.Contains(f.log("c1/chunkserver"), "rejected by the metaserver") })
	f.await("root gets in again", func() bool { return f.command("m1", "user list").Run() == nil })
	f.refused("script", "volume list", "needs a certificate or token")
	r.Flow(50)
	r.Stop()
	r.Verify("at the end")
}
