package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const exportBlock = layout.BlockSize

const (
	// never is an offset beyond any volume.
	never = 1 << 40
	// diffPage is the length of a volume that one page of changes covers, in bytes.
	diffPage = 3 << 20
)

// exportSource is a snapshot in a real cluster, and a client that adds faults to the cluster's replies.
type exportSource struct {
	metav1.AdminClient
	cluster  *testcluster.Cluster
	snapshot *metav1.Snapshot
	data     []byte
	// Reads from failAt on fail, and those from damageAt on do not fit their checksums.
	failAt, damageAt uint64
}

// newExportSource returns a snapshot of a new volume with the given data. Blocks of zeroes are holes.
func newExportSource(t *testing.T, c *testcluster.Cluster, name string, data []byte) exportSource {
	t.Helper()
	c.CreateVolume(name, int64(len(data)))
	host := c.Attach(name)
	start := 0
	for at := 0; start < len(data); at = min(at+exportBlock, len(data)) {
		block := data[at:min(at+exportBlock, len(data))]
		if !bytes.Equal(block, zeroes[:len(block)]) {
			continue
		}
		if _, err := host.WriteAt(data[start:at], int64(start)); err != nil {
			t.Fatal(err)
		}
		start = at + len(block)
	}
	source := exportSource{AdminClient: c.Admin, cluster: c, data: data, failAt: never, damageAt: never}
	source.takeSnapshot(t, name, "first")
	return source
}

func (c *exportSource) takeSnapshot(t *testing.T, volume, name string) {
	t.Helper()
	_, err := c.CreateSnapshot(t.Context(), &metav1.CreateSnapshotRequest{Volumes: []string{volume}, Name: name})
	if err != nil {
		t.Fatal(err)
	}
	c.snapshot, err = c.ShowSnapshot(t.Context(), &metav1.ShowSnapshotRequest{Volume: volume, Name: name, NoSpace: true})
	if err != nil {
		t.Fatal(err)
	}
}

// mixedData returns 20 MiB and a sector: dense, then scattered, then thin.
func mixedData() []byte {
	data := make([]byte, 20<<20+512)
	rng := rand.NewChaCha8([32]byte{})
	for at := 0; at < len(data); at += exportBlock {
		if at < 9<<20 || at < 12<<20 && rng.Uint64()%3 == 0 || at%(40*exportBlock) == 0 {
			_, _ = rng.Read(data[at:min(at+exportBlock, len(data))])
		}
	}
	return data
}

// DiffSnapshots returns the cluster's changes in pages of diffPage.
func (c exportSource) DiffSnapshots(ctx context.Context, q *metav1.DiffSnapshotsRequest, _ ...grpc.CallOption) (*metav1.DiffSnapshotsReply, error) {
	out := &metav1.DiffSnapshotsReply{Next: min(q.GetOffset()+diffPage, c.snapshot.GetSize())}
	all := &metav1.DiffSnapshotsRequest{VolumeId: q.GetVolumeId(), From: q.GetFrom(), To: q.GetTo()}
	for all.GetOffset() < out.GetNext() {
		page, err := c.AdminClient.DiffSnapshots(ctx, all)
		if err != nil {
			return nil, err
		}
		for _, change := range page.GetChanges() {
			start := max(change.GetOffset(), q.GetOffset())
			end := min(change.GetOffset()+change.GetLength(), out.GetNext())
			if start < end {
				out.Changes = append(out.Changes, &metav1.Change{Offset: start, Length: end - start, Data: change.GetData()})
			}
		}
		all.Offset = page.GetNext()
	}
	return out, nil
}

func (c exportSource) ReadSnapshot(ctx context.Context, q *metav1.ReadSnapshotRequest, _ ...grpc.CallOption) (*metav1.ReadSnapshotReply, error) {
	out, err := c.AdminClient.ReadSnapshot(ctx, q)
	if err != nil || len(q.GetRanges()) == 0 {
		return out, err
	}
	first := q.GetRanges()[0].GetOffset()
	if first >= c.failAt {
		return nil, errors.New("refused")
	}
	if first >= c.damageAt {
		out.Data[9] ^= 1
	}
	return out, nil
}

func (c exportSource) exporter(t *testing.T, file string) *exporter {
	t.Helper()
	_, stderr := startStatus(t.Context(), &bytes.Buffer{}, &bytes.Buffer{}, false)
	t.Cleanup(stderr.Stop)
	return &exporter{inv: &invocation{Admin: c, Out: &bytes.Buffer{}, Err: stderr, Timeout: time.Minute}, m: c.snapshot, out: exportOut{File: file}}
}

// TestExport runs all checks on one cluster. It has no worker, so the data passes through the client with the faults.
func TestExport(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	cfg := testcluster.Small()
	cfg.Open = true
	cfg.Workers = 0
	testcluster.Test(t, cfg, func(t *testing.T, c *testcluster.Cluster) {
		source := newExportSource(t, c, "v", mixedData())
		checkStream(t, source)
		checkResume(t, source)
		checkStalePart(t, source)
		checkDisorder(t, source)
		checkLink(t, source)
		checkLostBlocks(t, source)
		checkChanges(t, c)
	})
}

func wantFailure(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Fatalf("%v, want %q", err, text)
	}
}

func wantContent(t *testing.T, err error, file string, want []byte) {
	t.Helper()
	got, _ := os.ReadFile(file)
	if left, _ := filepath.Glob(file + ".*"); err != nil || !bytes.Equal(got, want) || len(left) > 0 {
		t.Fatalf("%d bytes, left over %v: %v", len(got), left, err)
	}
}

func checkStream(t *testing.T, c exportSource) {
	x := c.exporter(t, "-")
	if err := x.toStream(t.Context()); err != nil || !bytes.Equal(x.inv.Out.(*bytes.Buffer).Bytes(), c.data) || x.out.ReadBytes > 13<<20 {
		t.Errorf("%+v: %v", x.out, err)
	}
}

// checkResume: an export that fails has no file of the final name, and goes on behind the data that were verified. Bytes behind them do not count.
func checkResume(t *testing.T, c exportSource) {
	file := filepath.Join(t.TempDir(), "v.raw")
	c.failAt = 0
	wantFailure(t, c.exporter(t, file).toFile(t.Context(), false), "refused")
	if left, _ := filepath.Glob(file + "*"); len(left) > 0 {
		t.Errorf("an export without progress has left %v", left)
	}
	c.failAt = 4 << 20
	wantFailure(t, c.exporter(t, file).toFile(t.Context(), false), "refused")
	c.failAt = never
	c.damageAt = 8 << 20
	wantFailure(t, c.exporter(t, file).toFile(t.Context(), false), "does not match the stored checksums")
	if _, err := os.Stat(file); err == nil {
		t.Error("the file is there")
	}
	scribble(t, file+".part", 19<<20+exportBlock)
	c.damageAt = never
	x := c.exporter(t, file)
	wantContent(t, x.toFile(t.Context(), false), file, c.data)
	if x.out.ResumedBytes != 8<<20 {
		t.Errorf("%+v", x.out)
	}
	wantFailure(t, c.exporter(t, file).toFile(t.Context(), false), "already exists")
	wantFailure(t, c.exporter(t, filepath.Dir(file)).toFile(t.Context(), true), "is a directory")
	wantFailure(t, c.exporter(t, os.DevNull).toFile(t.Context(), true), "neither a file nor a block device")
}

func scribble(t *testing.T, file string, at int64) {
	t.Helper()
	f, err := os.OpenFile(file, os.O_WRONLY, 0)
	if err == nil {
		_, err = f.WriteAt([]byte("scribble"), at)
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
}

// checkStalePart: a part that does not fit is refused, and not a byte of it is left with --force.
func checkStalePart(t *testing.T, source exportSource) {
	for text, spoil := range map[string]func(c *exportSource, part string){
		"has changed since": func(_ *exportSource, part string) { scribble(t, part, 1<<20) },
		"of another snapshot": func(c *exportSource, _ string) {
			if err := c.cluster.Attach("v").Unmap(0, 2<<20); err != nil {
				t.Fatal(err)
			}
			c.takeSnapshot(t, "v", "second")
			c.data = slices.Concat(make([]byte, 2<<20), c.data[2<<20:])
		},
		"is not from an export": func(_ *exportSource, part string) { _ = os.Remove(part + ".json") },
	} {
		c := source
		file := filepath.Join(t.TempDir(), "v.raw")
		c.failAt = 4 << 20
		wantFailure(t, c.exporter(t, file).toFile(t.Context(), false), "refused")
		c.failAt = never
		spoil(&c, file+".part")
		wantFailure(t, c.exporter(t, file).toFile(t.Context(), false), text)
		wantContent(t, c.exporter(t, file).toFile(t.Context(), true), file, c.data)
	}
}

// checkChanges: neighbours of different pages are joined, and the JSON is a list also without any.
func checkChanges(t *testing.T, cluster *testcluster.Cluster) {
	block := bytes.Repeat([]byte{1}, exportBlock)
	for want, data := range [][]byte{
		make([]byte, 7<<20),
		slices.Concat(make([]byte, diffPage-exportBlock), block, block),
		slices.Concat(block, zeroes[:exportBlock], block),
	} {
		x := newExportSource(t, cluster, fmt.Sprint("changes-", want), data).exporter(t, "")
		var out bytes.Buffer
		var got []map[string]any
		if err := errors.Join(printChanges(&out, true, changedRanges(t.Context(), x.inv, 0, x.m)), json.Unmarshal(out.Bytes(), &got)); err != nil || got == nil || len(got) != want {
			t.Errorf("%s: %v", &out, err)
		}
	}
}

// cannedDiff reports changes that only a faulty cluster would.
type cannedDiff struct {
	exportSource
	changes []*metav1.Change
}

func (l cannedDiff) DiffSnapshots(context.Context, *metav1.DiffSnapshotsRequest, ...grpc.CallOption) (*metav1.DiffSnapshotsReply, error) {
	return &metav1.DiffSnapshotsReply{Changes: l.changes, Next: uint64(len(l.data))}, nil
}

// checkDisorder: ranges that overlap or descend end the export, and leave no part that a later command could resume.
func checkDisorder(t *testing.T, c exportSource) {
	for name, second := range map[string]*metav1.Change{
		"inside":      {Offset: 19 << 20, Length: exportBlock, Data: true},
		"overlapping": {Offset: 20<<20 - exportBlock, Length: exportBlock + 512, Data: true},
		"descending":  {Offset: 0, Length: exportBlock, Data: true},
	} {
		x := c.exporter(t, filepath.Join(t.TempDir(), "v.raw"))
		x.inv.Admin = cannedDiff{c, []*metav1.Change{{Offset: 1 << 20, Length: 19 << 20, Data: true}, second}}
		wantFailure(t, x.toStream(t.Context()), "out of order")
		wantFailure(t, x.toFile(t.Context(), false), "out of order")
		if left, _ := filepath.Glob(x.out.File + "*"); len(left) > 0 {
			t.Errorf("%s: %v are left", name, left)
		}
	}
	wantFailure(t, (&streamSink{w: io.Discard, at: 2 * exportBlock}).put(exportBlock, zeroes[:exportBlock], nil), "out of order")
	wantFailure(t, (&streamSink{w: io.Discard, at: 2 * exportBlock, size: exportBlock}).end(), "out of order")
	wantFailure(t, (&partFile{mark: checkpoint{Done: 2 * exportBlock}}).put(exportBlock, zeroes[:exportBlock], nil), "out of order")
}

func checkLink(t *testing.T, c exportSource) {
	file := filepath.Join(t.TempDir(), "v.raw")
	link := filepath.Join(t.TempDir(), "latest.raw")
	if err := os.Symlink(file, link); err != nil {
		t.Fatal(err)
	}
	wantFailure(t, c.exporter(t, link).toFile(t.Context(), true), "broken symbolic link")
	if err := os.WriteFile(file, []byte("yesterday"), 0o600); err != nil {
		t.Fatal(err)
	}
	wantFailure(t, c.exporter(t, link).toFile(t.Context(), false), "already exists")
	wantContent(t, c.exporter(t, link).toFile(t.Context(), true), file, c.data)
	if to, err := os.Readlink(link); to != file {
		t.Errorf("the link points to %q: %v", to, err)
	}
}
