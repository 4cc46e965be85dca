//go:build e2e

package e2e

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
	"github.com/ashlar-storage/ashlar/scripts/e2e/cluster"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// fallbackNote is what an export or import prints if it does not use a worker.
const fallbackNote = "passes through the metaserver"

// piped runs a command with a pipe for its data, and returns its stderr.
func piped(t *testing.T, cl *cluster.Cluster, line string, pump func(stdin io.WriteCloser, stdout io.Reader) error) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), underTest(t), strings.Fields(line)...)
	var stderr bytes.Buffer
	cmd.Env = append(os.Environ(), "ASHLAR_META="+allMeta(cl))
	cmd.Stderr = &stderr
	stdin, err := cmd.StdinPipe()
	must(t, err)
	stdout, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	pumped := pump(stdin, stdout)
	if err := cmd.Wait(); err != nil || pumped != nil {
		t.Fatalf("%s: %v, %v\n%s", line, err, pumped, &stderr)
	}
	return stderr.String()
}

// TestFaultTransfer: an import and an export go on through other workers, metaservers and chunkservers.
func TestFaultTransfer(t *testing.T) {
	long(t)
	const step = 40 * mib // more than a command has in flight
	cl := startCluster(t, cluster.Options{Metaservers: 2, Workers: 2, Volume: "demo=16MiB"})
	restart := func(role string) {
		must(t, cl.Kill(role))
		must(t, cl.StartRole(t.Context(), role))
	}
	faults := []func(){
		func() { restart(metaserver(active(t, cl, time.Minute))) },
		func() { must(t, cl.Kill("worker-1")) },
		func() { must(t, cl.Signal("chunkserver-1", syscall.SIGSTOP)) },
		func() { must(t, cl.Signal("chunkserver-1", syscall.SIGCONT)) },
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
	must(t, cl.StartRole(t.Context(), "worker-1"))
	awaitHealthy(t, cl, time.Minute)
	admin(t, cl, "volume", "snapshot", "create", "disk", "--name", "s")
	faults[1] = func() { must(t, cl.Kill("worker-1")); must(t, cl.Kill("worker-2")) }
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
	long(t)
	cl := startCluster(t, cluster.Options{Volume: "demo=16MiB"})
	id, err := trust.Open(cl.Dir()+"/identity", trust.Worker, nil)
	must(t, err)
	meta, err := metaclient.Dial(cl.Meta, metaclient.Options{Identity: id})
	must(t, err)
	defer meta.Close()
	servers := direct.New(direct.Options{Identity: id, Routes: func(ctx context.Context, q *metav1.ShowRoutesRequest) (*metav1.ShowRoutesReply, error) {
		return meta.Node().ShowRoutes(ctx, q)
	}})
	defer servers.Close()

	admin(t, cl, strings.Fields(fmt.Sprint("volume create parent --chunk-size 1M --stripe-unit 64K --stripe-count 4 --size ", 6*mib+512))...)
	parent := bound(t, cl, "parent", make([]byte, 6*mib+512))
	rng := mathrand.New(mathrand.NewPCG(1, 1))
	parent.write(mib, 5*mib+512)
	parent.take("s")
	parent.run("volume clone parent@s child")
	v := bound(t, cl, "child", parent.want)
	var images []directImage
	take := func(name string) {
		for range 6 {
			v.write(rng.IntN(len(v.want)/512-300)*512, (1+rng.IntN(300))*512)
			v.unmap(rng.IntN(len(v.want)/4096-40)*4096, (1+rng.IntN(40))*4096)
		}
		want := append(v.take(name), make([]byte, -len(v.want)&4095)...)
		images = append(images, directImage{directSnapshot(t, meta, servers, name), name, want})
	}
	awaitSize := func() {
		eventually(t, "the gateway has the new size", func() bool { return v.s.Read(t.Context(), uint64(len(v.want)/512-1), 512, make([]byte, 512)) == nil })
	}
	resize := func(size int) {
		v.run(fmt.Sprint("volume resize VOL --size ", size))
		v.want = append(v.want, make([]byte, size-len(v.want))...)
		awaitSize()
	}
	rollBack := func(to directImage) {
		v.s.Close()
		v.run(fmt.Sprint("volume rollback VOL --attached --to ", to.name, " --keep-as before-", len(images)))
		v.want = slices.Clone(to.want[:to.Size()])
		v.login()
		awaitSize()
	}
	take("cloned")
	take("changed")
	resize(6*mib + 2048)
	v.write(6*mib+512, 1024)
	take("padded")
	resize(21 * mib)
	take("grown")
	rollBack(images[0])
	take("back")
	v.run("volume flatten VOL --wait")
	take("flat")
	resize(13 * mib)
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
	must(t, err)
	opened, err := meta.Admin().OpenTransfer(t.Context(), &metav1.OpenTransferRequest{VolumeId: m.GetVolumeId(), Cut: m.GetCut()})
	must(t, err)
	resolved, err := meta.Node().ResolveTransfer(t.Context(), &metav1.ResolveTransferRequest{Ticket: opened.GetTicket()})
	must(t, err)
	s, err := servers.Snapshot(resolved.GetVolume())
	must(t, err)
	return s
}

// applyChanges returns the bytes of from, with the changes of to.
func applyChanges(t *testing.T, from, to directImage) []byte {
	t.Helper()
	got := make([]byte, len(to.want))
	copy(got, from.want)
	must(t, to.Changes(t.Context(), from.Snapshot, 0, int64(len(got)), func(r volumeio.Range) error {
		part := got[r.Offset:][:r.Length]
		clear(part)
		if !r.Data {
			return nil
		}
		return to.Read(t.Context(), r.Offset, part, make([]uint32, r.Length/layout.BlockSize))
	}))
	return got
}
