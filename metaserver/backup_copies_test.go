package metaserver

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testcluster/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metabackup"
	"github.com/ashlar-storage/ashlar/storage/recordcopy"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// volumesIn counts the volumes in the newest copy of a directory.
func volumesIn(t *testing.T, d *recordcopy.Dir) (n int) {
	t.Helper()
	_, name, ok := d.Newest()
	if !ok {
		return 0
	}
	f, err := os.Open(name)
	if errors.Is(err, os.ErrNotExist) { // a newer one has taken its place
		return 0
	}
	defer must(f, err)(t).Close()
	r := must(metabackup.NewReader(f))(t)
	for {
		rec, err := r.Next()
		if err != nil {
			return n
		}
		if rec.Table == "volume" {
			n++
		}
	}
}

// recordsIn returns all records of a file.
func recordsIn(t *testing.T, file []byte) (out string) {
	t.Helper()
	r := must(metabackup.NewReader(bytes.NewReader(file)))(t)
	for {
		rec, err := r.Next()
		if errors.Is(err, io.EOF) {
			return out
		}
		must(rec, err)(t)
		out += fmt.Sprintf("%s/%s %s\n", rec.Table, rec.Key, rec.Value)
	}
}

// TestCopies: a copy is made after a change, a standby has it too, and a chunkserver that does not know copies hears nothing.
func TestCopies(t *testing.T) {
	virtual(t, func(t *testing.T, _ *testetcd.Etcd) {
		d, cfg, _ := lossyWithCopies(t, "copies", 100*time.Millisecond)
		client := dial(t, d.address)
		cfg.Dir = t.TempDir()
		standby := start(t, cfg, Options{Raiser: &world{}, CopyAfter: 100 * time.Millisecond})
		kept := must(recordcopy.Open(vfs.OS(), t.TempDir(), recordcopy.Limits{Hours: 3, Bytes: 1 << 20}))(t)
		fetch := func() bool { return must(client.FetchRecords(t.Context(), kept))(t) }
		eventually(t, "a copy with the volume", func() bool { fetch(); return volumesIn(t, kept) == 1 })
		must(client.Admin().CreateVolume(t.Context(), &metav1.CreateVolumeRequest{Name: "w", Size: 1 << 20}))(t)
		eventually(t, "a copy with both volumes", func() bool { fetch(); return volumesIn(t, kept) == 2 })
		id := must(readCluster(d.cfg.clusterFile()))(t)
		eventually(t, "the standby has it", func() bool {
			dir, err := standby.copies.open(id)
			return err == nil && dir != nil && volumesIn(t, dir) == 2
		})
		eventually(t, "the metaserver has the newest copy only", func() bool {
			return len(must(filepath.Glob(filepath.Join(d.cfg.Dir, "records", id.String(), "*.gz")))(t)) == 1
		})
		// A host that moves its path changes nothing that is copied.
		before, _ := save(t, client.Admin())
		attach(t, d, 1, restoreHost)
		after, _ := save(t, client.Admin())
		own := regexp.MustCompile(`(?m)^(audit/.*"call":"Backup"|ids/audit ).*\n`) // each backup is on record
		if a, b := own.ReplaceAllString(recordsIn(t, before), ""), own.ReplaceAllString(recordsIn(t, after), ""); a != b {
			t.Errorf("before:\n%s\nafter:\n%s", a, b)
		}

		beat := &metav1.ChunkserverHeartbeatRequest{Id: 1, Level: known, Capacity: 1 << 40}
		if r := must(client.Node().ChunkserverHeartbeat(t.Context(), beat))(t); r.GetRecords() != nil {
			t.Error("an older chunkserver hears of copies")
		}
		beat.KeepsRecords = true
		if r := must(client.Node().ChunkserverHeartbeat(t.Context(), beat))(t); len(r.GetRecords()) != 8 {
			t.Errorf("the chunkserver hears of %x", r.GetRecords())
		}
	})
}

// TestRestoreOlder: a file that is older than the copy of the metaserver is restored only when that is asked for.
func TestRestoreOlder(t *testing.T) {
	virtual(t, func(t *testing.T, etcd *testetcd.Etcd) {
		d, cfg, _ := lossyWithCopies(t, "older", 100*time.Millisecond)
		admin := dial(t, d.address).Admin()
		old, _ := save(t, admin)
		must(admin.CreateVolume(t.Context(), &metav1.CreateVolumeRequest{Name: "w", Size: 1 << 20}))(t)
		id := must(readCluster(cfg.clusterFile()))(t)
		eventually(t, "a copy of the change", func() bool {
			dir, err := d.copies.open(id)
			return err == nil && volumesIn(t, dir) == 2
		})
		_, newest, _ := d.copies.newest(id)
		file := must(os.ReadFile(newest))(t)
		loseEtcd(etcd)
		eventually(t, "the metaserver names its copy", func() bool { return strings.Contains(d.why(), newest) })
		_, err := restore(t.Context(), admin, old, false)
		wantCode(t, err, codes.FailedPrecondition, newest)
		must(restore(t.Context(), admin, old, true))(t)
		if v := must(admin.ListVolumes(t.Context(), &metav1.ListVolumesRequest{}))(t); len(v.GetVolumes()) != 1 {
			t.Errorf("%v", v)
		}
		loseEtcd(etcd)
		eventually(t, "the metaserver stands back", func() bool { return d.why() != "" })
		must(restore(t.Context(), admin, file, true))(t)
		if v := must(admin.ListVolumes(t.Context(), &metav1.ListVolumesRequest{}))(t); len(v.GetVolumes()) != 2 {
			t.Errorf("%v", v)
		}
	})
}
