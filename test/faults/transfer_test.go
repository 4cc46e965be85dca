//go:build e2e

package faults

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio/direct"
	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// fallbackNote is what an export or import prints if it does not use a worker.
const fallbackNote = "passes through the metaserver"

// piped runs a command with a pipe for its data, and returns its stderr.
func piped(t *testing.T, cl *cluster.Cluster, line string, pump func(stdin io.WriteCloser, stdout io.Reader) error) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), e2e.Binary(t), strings.Fields(line)...)
	var stderr bytes.Buffer
	cmd.Env = append(os.Environ(), "ASHLAR_META="+e2e.AllMeta(cl))
	cmd.Stderr = &stderr
	stdin, err := cmd.StdinPipe()
	e2e.Must(t, err)
	stdout, err := cmd.StdoutPipe()
	e2e.Must(t, err)
	e2e.Must(t, cmd.Start())
	pumped := pump(stdin, stdout)
	if err := cmd.Wait(); err != nil || pumped != nil {
		t.Fatalf("%s: %v, %v\n%s", line, err, pumped, &stderr)
	}
	return stderr.String()
}

// TestFaultTransfer: an import and an export go on through other workers, metaservers and chunkservers.
func TestFaultTransfer(t *testing.T) {
	const step = 40 * e2e.MiB // more than a command has in flight
	cl := e2e.StartCluster(t, cluster.Options{Metaservers: 2, Workers: 2, Volume: "demo=16MiB"})
	restart := func(role string) {
		e2e.Must(t, cl.Kill(role))
		e2e.Must(t, cl.StartRole(t.Context(), role))
	}
	faults := []func(){
		func() { restart(metaserver(active(t, cl, time.Minute))) },
		func() { e2e.Must(t, cl.Kill("worker-1")) },
		func() { e2e.Must(t, cl.Signal("chunkserver-1", syscall.SIGSTOP)) },
		func() { e2e.Must(t, cl.Signal("chunkserver-1", syscall.SIGCONT)) },
	}
	want := make([]byte, len(faults)*step+512)
	_, _ = rand.Read(want)
	out := piped(t, cl, fmt.Sprint("volume create disk --from - --format raw --size ", len(want)), func(stdin io.WriteCloser, _ io.Reader) error {
		for i, part := range slices.Collect(slices.Chunk(want, step)) {
			if _, err := stdin.Write(part); err != nil {
				return err
			}
			if i < len(faults) {
				faults[i]()
			}
		}
		return stdin.Close()
	})
	if strings.Contains(out, fallbackNote) {
		t.Errorf("the import has not used the workers:\n%s", out)
	}
	e2e.Must(t, cl.StartRole(t.Context(), "worker-1"))
	e2e.AwaitHealthy(t, cl, time.Minute)
	e2e.Admin(t, cl, "volume", "snapshot", "create", "disk", "--name", "s")
	faults[1] = func() { e2e.Must(t, cl.Kill("worker-1")); e2e.Must(t, cl.Kill("worker-2")) }
	faults[1], faults[2] = faults[2], faults[1]
	var got bytes.Buffer
	out = piped(t, cl, "volume export disk@s -", func(_ io.WriteCloser, stdout io.Reader) error {
		for _, fault := range faults {
			if _, err := io.CopyN(&got, stdout, step*3/4); err != nil {
				return err
			}
			fault()
		}
		_, err := io.Copy(&got, stdout)
		return err
	})
	if !bytes.Equal(got.Bytes(), want) || strings.Count(out, fallbackNote) != 1 {
		t.Errorf("the export has wrong data, or does not say once that it has lost its workers:\n%s", out)
	}
}

// directImage is a snapshot on the chunkservers with its expected bytes, padded to whole blocks.
type directImage struct {
	*direct.Snapshot
	name string
	want []byte
}

// TestChangesOnChunkservers: copying the changes turns any snapshot of a volume into any other, across rollbacks, a flatten
// and resizes. The volume is a striped clone, and ends within a block.
func TestChangesOnChunkservers(t *testing.T) {
	cl := e2e.StartCluster(t, cluster.Options{Volume: "demo=16MiB"})
	id, err := trust.Open(cl.Dir()+"/identity", trust.Worker, nil)
	e2e.Must(t, err)
	meta, err := metaclient.Dial(cl.Meta, metaclient.Options{Identity: id})
	e2e.Must(t, err)
	defer meta.Close()
	servers := direct.New(direct.Options{Identity: id, Routes: func(ctx context.Context, q *metav1.ShowRoutesRequest) (*metav1.ShowRoutesReply, error) {
		return meta.Node().ShowRoutes(ctx, q)
	}})
	defer servers.Close()

	e2e.Admin(t, cl, strings.Fields(fmt.Sprint("volume create parent --chunk-size 1M --stripe-unit 64K --stripe-count 4 --size ", 6*e2e.MiB+512))...)
	parent := e2e.Bind(t, cl, "parent", make([]byte, 6*e2e.MiB+512))
	rng := mathrand.New(mathrand.NewPCG(1, 1))
	parent.Write(e2e.MiB, 5*e2e.MiB+512)
	parent.Snapshot("s")
	parent.Run("volume clone parent@s child")
	v := e2e.Bind(t, cl, "child", parent.Want)
	var images []directImage
	take := func(name string) {
		for range 6 {
			v.Write(rng.IntN(len(v.Want)/512-300)*512, (1+rng.IntN(300))*512)
			v.Unmap(rng.IntN(len(v.Want)/4096-40)*4096, (1+rng.IntN(40))*4096)
		}
		want := append(v.Snapshot(name), make([]byte, -len(v.Want)&4095)...)
		images = append(images, directImage{directSnapshot(t, meta, servers, name), name, want})
	}
	awaitSize := func() {
		e2e.Eventually(t, "the gateway has the new size", func() bool {
			return v.Session.Read(t.Context(), uint64(len(v.Want)/512-1), 512, make([]byte, 512)) == nil
		})
	}
	resize := func(size int) {
		v.Run(fmt.Sprint("volume resize VOL --size ", size))
		v.Want = append(v.Want, make([]byte, size-len(v.Want))...)
		awaitSize()
	}
	rollBack := func(to directImage) {
		v.Session.Close()
		v.Run(fmt.Sprint("volume rollback VOL --attached --to ", to.name, " --keep-as before-", len(images)))
		v.Want = slices.Clone(to.want[:to.Size()])
		v.Login()
		awaitSize()
	}
	take("cloned")
	take("changed")
	resize(6*e2e.MiB + 2048)
	v.Write(6*e2e.MiB+512, 1024)
	take("padded")
	resize(21 * e2e.MiB)
	take("grown")
	rollBack(images[0])
	take("back")
	v.Run("volume flatten VOL --wait")
	take("flat")
	resize(13 * e2e.MiB)
	take("regrown")
	rollBack(images[3])
	take("forward")
	for _, to := range images {
		for _, from := range append(images, directImage{}) {
			if !bytes.Equal(applyChanges(t, from, to), to.want) {
				t.Errorf("the changes from %q to %q are incomplete", from.name, to.name)
			}
		}
	}
}

// directSnapshot returns a snapshot of the volume "child", as a worker gets it.
func directSnapshot(t *testing.T, meta *metaclient.Client, servers *direct.Cluster, name string) *direct.Snapshot {
	t.Helper()
	m, err := meta.Admin().ShowSnapshot(t.Context(), &metav1.ShowSnapshotRequest{Volume: "child", Name: name, NoSpace: true})
	e2e.Must(t, err)
	opened, err := meta.Admin().OpenTransfer(t.Context(), &metav1.OpenTransferRequest{VolumeId: m.GetVolumeId(), Cut: m.GetCut()})
	e2e.Must(t, err)
	resolved, err := meta.Node().ResolveTransfer(t.Context(), &metav1.ResolveTransferRequest{Ticket: opened.GetTicket()})
	e2e.Must(t, err)
	s, err := servers.Snapshot(resolved.GetVolume())
	e2e.Must(t, err)
	return s
}

// applyChanges returns the bytes of from, with the changes of to.
func applyChanges(t *testing.T, from, to directImage) []byte {
	t.Helper()
	got := make([]byte, len(to.want))
	copy(got, from.want)
	e2e.Must(t, to.Changes(t.Context(), from.Snapshot, 0, int64(len(got)), func(r volumeio.Range) error {
		part := got[r.Offset:][:r.Length]
		clear(part)
		if !r.Data {
			return nil
		}
		return to.Read(t.Context(), r.Offset, part, make([]uint32, r.Length/layout.BlockSize))
	}))
	return got
}
