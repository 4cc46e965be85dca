package metaserver_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metabackup"
	"github.com/ashlar-storage/ashlar/storage/recordcopy"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// volumesIn counts the volumes in a backup file, which may be missing.
func volumesIn(t *testing.T, name string) (n int) {
	t.Helper()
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

// TestCopies: a copy is made after a change, a standby has it too, and a chunkserver that keeps no copies hears nothing.
func TestCopies(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, v := lossy(t)
		client := c.Client
		standby := c.AddMetaserver(c.AddMachine())
		kept := must(recordcopy.Open(vfs.OS(), t.TempDir(), recordcopy.Limits{Hours: 3, Bytes: 1 << 20}))(t)
		fetch := func() int {
			must(client.FetchRecords(t.Context(), kept))(t)
			_, name, _ := kept.Newest()
			return volumesIn(t, name)
		}
		eventually(t, "a copy with the volume", func() bool { return fetch() == 1 })
		must(client.Admin().CreateVolume(t.Context(), &metav1.CreateVolumeRequest{Name: "w", Size: 1 << 20}))(t)
		eventually(t, "a copy with both volumes", func() bool { return fetch() == 2 })
		awaitCopy(t, standby, 2)
		awaitCopy(t, c.meta, 2)
		// A host that moves its path changes nothing that is copied.
		before, _ := save(t, client.Admin())
		c.attachRestoreHost(v)
		after, _ := save(t, client.Admin())
		own := regexp.MustCompile(`(?m)^(audit/.*"call":"Backup"|ids/audit ).*\n`) // each backup is on record
		if a, b := own.ReplaceAllString(recordsIn(t, before), ""), own.ReplaceAllString(recordsIn(t, after), ""); a != b {
			t.Errorf("before:\n%s\nafter:\n%s", a, b)
		}

		c.Chunkservers[0].Stop()
		beat := &metav1.ChunkserverHeartbeatRequest{Id: 1, Level: known, Capacity: 1 << 40}
		if r := must(client.Node().ChunkserverHeartbeat(t.Context(), beat))(t); r.GetRecords() != nil {
			t.Error("a chunkserver that keeps no copies hears of them")
		}
		beat.KeepsRecords = true
		if r := must(client.Node().ChunkserverHeartbeat(t.Context(), beat))(t); len(r.GetRecords()) != 8 {
			t.Errorf("the chunkserver hears of %x", r.GetRecords())
		}
	})
}

// TestRestoreOlder: a file that is older than the copy of the metaserver is restored only when that is asked for.
func TestRestoreOlder(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, _ := lossy(t)
		admin := c.Admin
		old, _ := save(t, admin)
		const iqn = "iqn.2026-11.com.example:empty" // no description has it
		must(admin.CreateTarget(t.Context(), &metav1.CreateTargetRequest{Iqn: iqn}))(t)
		must(admin.CreateVolume(t.Context(), &metav1.CreateVolumeRequest{Name: "w", Size: 1 << 20}))(t)
		newest := awaitCopy(t, c.meta, 2)
		file := must(os.ReadFile(newest))(t)
		loseEtcd(c.Etcd)
		c.awaitBlocked(newest)
		_, err := restore(t.Context(), admin, old, false)
		wantCode(t, err, codes.FailedPrecondition, newest)
		must(restore(t.Context(), admin, old, true))(t)
		_, err = admin.ShowTarget(t.Context(), &metav1.ShowTargetRequest{Iqn: iqn})
		wantCode(t, err, codes.NotFound, iqn)
		loseEtcd(c.Etcd)
		c.awaitBlocked("ashlar recover")
		must(restore(t.Context(), admin, file, true))(t)
		must(admin.ShowTarget(t.Context(), &metav1.ShowTargetRequest{Iqn: iqn}))(t)
	})
}

// copiesOf returns the automatic backups in the directory of a metaserver.
func copiesOf(t *testing.T, m *testcluster.Metaserver) []string {
	t.Helper()
	return must(filepath.Glob(filepath.Join(m.Config.Dir, "records", "*", "*.gz")))(t)
}

// awaitCopy waits until a metaserver has only one automatic backup, with the given number of volumes, and returns it.
func awaitCopy(t *testing.T, m *testcluster.Metaserver, volumes int) string {
	t.Helper()
	var all []string
	eventually(t, "the copy of "+m.Name, func() bool {
		all = copiesOf(t, m)
		return len(all) == 1 && volumesIn(t, all[0]) == volumes
	})
	return all[0]
}

func TestCopyAfter(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		cfg := testConfig()
		cfg.Dir = t.TempDir()
		admin := dial(t, start(t, cfg, metaserver.Options{CopyAfter: 100 * time.Millisecond}).address).Admin()
		must(admin.CreateTarget(t.Context(), &metav1.CreateTargetRequest{Iqn: "iqn.2026-11.com.example:t"}))(t)
		time.Sleep(2 * time.Second)
		if all := must(filepath.Glob(filepath.Join(cfg.Dir, "records", "*", "*.gz")))(t); len(all) != 1 {
			t.Errorf("the automatic backups are %q", all)
		}
	})
}

// TestCopyOutlastsOlderMetadata: the active metaserver and a standby keep the last copy of a history that etcd has lost.
func TestCopyOutlastsOlderMetadata(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := oneDisk(t)
		standby := c.AddMetaserver(c.AddMachine())
		old := recordsOf(t)
		c.CreateVolume("v", 1<<20)
		lost := map[*testcluster.Metaserver]string{c.meta: awaitCopy(t, c.meta, 1), standby: awaitCopy(t, standby, 1)}

		standby.Stop()
		c.meta.Stop()
		setBack(t, old)
		c.start()
		standby.Start()

		for m, file := range lost {
			eventually(t, "a new copy on "+m.Name, func() bool {
				return slices.ContainsFunc(copiesOf(t, m), func(other string) bool { return other != file })
			})
			if volumesIn(t, file) != 1 {
				t.Errorf("%s has only %q", m.Name, copiesOf(t, m))
			}
		}
	})
}
