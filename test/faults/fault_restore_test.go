//go:build e2e

package faults

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/scripts/e2e/cluster"
	"github.com/ashlar-storage/ashlar/scripts/e2e/initiator"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

// modelBytes is the largest size of a volume in the model. Chunks have 64 KiB, so volumes grow into many copysets.
const modelBytes = 2 * e2e.MiB

// modelSnapshot is a snapshot as the copysets hold it. data has modelBytes, with what the volume had beyond its size.
type modelSnapshot struct {
	data []byte
	size int
}

// modelVolume is a volume as the copysets hold it, whatever the metadata says.
type modelVolume struct {
	data      []byte
	snapshots map[uint64]modelSnapshot
}

// restoreModel draws operations and metadata restores. A restore changes nothing in it: the data is in the copysets.
type restoreModel struct {
	t       *testing.T
	cl      *cluster.Cluster
	api     metav1.AdminClient
	rnd     *rand.Rand
	volumes map[uint64]*modelVolume
	backups [][]byte
	names   int
}

// TestFaultRestoreModel runs random operations, restores any earlier metadata backup, also one of a history that an earlier restore has
// abandoned or one from the middle of an operation, and continues. No byte is wrong or lost, no work is stuck, and all space can be
// freed. E2E_SEED is the first seed, and E2E_ROUNDS the number of clusters.
func TestFaultRestoreModel(t *testing.T) {
	restores := 4
	steps := 25
	first := e2e.Number(t, "E2E_SEED", 1)
	for seed := first; seed < first+e2e.Number(t, "E2E_ROUNDS", 1); seed++ {
		t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
			m := newRestoreModel(t, uint64(seed))
			for range restores {
				for range steps {
					m.step()
				}
				m.restore()
				m.verify()
			}
			m.freeAll()
		})
	}
}

func newRestoreModel(t *testing.T, seed uint64) *restoreModel {
	cl := e2e.StartCluster(t, cluster.Options{Volume: "demo=1MiB", Env: []string{"ASHLAR_CHECKPOINT_EVERY=2s", "ASHLAR_TRASH_KEEP=24h"}})
	meta, err := metaclient.Dial(cl.Meta, metaclient.Options{})
	e2e.Must(t, err)
	t.Cleanup(func() { _ = meta.Close() })
	m := &restoreModel{t: t, cl: cl, api: meta.Admin(), rnd: rand.New(rand.NewPCG(seed, 0)), volumes: map[uint64]*modelVolume{}}
	e2e.Admin(t, cl, "target", "unmap", cl.Target, "--lun", "0")
	m.run("volume delete demo --now")
	m.create()
	m.run("volume snapshot create v1 --name first")
	m.noteSnapshot(m.show("v1"), "first")
	return m
}

func (m *restoreModel) run(format string, args ...any) string {
	m.t.Helper()
	line := fmt.Sprintf(format, args...)
	m.t.Log(line)
	return e2e.Admin(m.t, m.cl, strings.Fields(line)...)
}

func (m *restoreModel) name(prefix string) string {
	m.names++
	return fmt.Sprint(prefix, m.names)
}

func (m *restoreModel) list(deleted bool) []*metav1.Volume {
	r, err := m.api.ListVolumes(m.t.Context(), &metav1.ListVolumesRequest{Deleted: deleted})
	e2e.Must(m.t, err)
	return slices.DeleteFunc(r.GetVolumes(), func(v *metav1.Volume) bool { return v.GetState() == metav1.VolumeState_VOLUME_STATE_DELETING })
}

func (m *restoreModel) show(name string) *metav1.Volume {
	v, err := m.api.ShowVolume(m.t.Context(), &metav1.ShowVolumeRequest{Name: name})
	e2e.Must(m.t, err)
	return v
}

// snapshots returns the snapshots of a volume that are not being deleted.
func (m *restoreModel) snapshots(v *metav1.Volume) []*metav1.Snapshot {
	r, err := m.api.ListSnapshots(m.t.Context(), &metav1.ListSnapshotsRequest{})
	e2e.Must(m.t, err)
	return slices.DeleteFunc(r.GetSnapshots(), func(s *metav1.Snapshot) bool {
		return s.GetVolumeId() != v.GetId() || s.GetState() == metav1.SnapshotState_SNAPSHOT_STATE_DELETING
	})
}

func (m *restoreModel) backup(ctx context.Context) (file []byte, err error) {
	stream, err := m.api.Backup(ctx, &metav1.BackupRequest{})
	for err == nil {
		var r *metav1.BackupReply
		r, err = stream.Recv()
		file = append(file, r.GetData()...)
	}
	if errors.Is(err, io.EOF) {
		return file, nil
	}
	return nil, err
}

// step runs one operation, and takes backups meanwhile. It keeps one of the last few, which are those from within the operation.
func (m *restoreModel) step() {
	var taken [][]byte
	var failed error
	var wg sync.WaitGroup
	done := make(chan struct{})
	wg.Go(func() {
		for last := false; !last && failed == nil; {
			select {
			case <-done:
				last = true
			case <-time.After(2 * time.Millisecond):
			}
			var file []byte
			file, failed = m.backup(m.t.Context())
			taken = append(taken[max(len(taken)-5, 0):], file)
		}
	})
	func() {
		defer wg.Wait()
		defer close(done)
		m.operate()
	}()
	e2e.Must(m.t, failed)
	m.backups = append(m.backups, taken[rand.IntN(len(taken))])
}

func (m *restoreModel) operate() {
	all := m.list(false)
	if len(all) == 0 || len(all) < 3 && m.rnd.IntN(12) == 0 {
		m.create()
		return
	}
	v := all[m.rnd.IntN(len(all))]
	model, snapshots := m.volumes[v.GetId()], m.snapshots(v)
	var s *metav1.Snapshot
	if len(snapshots) > 0 {
		s = snapshots[m.rnd.IntN(len(snapshots))]
	}
	ready := s.GetState() == metav1.SnapshotState_SNAPSHOT_STATE_READY
	switch n := m.rnd.IntN(20); {
	case n < 4:
		size := min(int(v.GetSize())+512*(1+m.rnd.IntN(800)), modelBytes)
		m.run("volume resize %s --size %d", v.GetName(), size)
		m.write(m.show(v.GetName()))
	case n < 7:
		name := m.name("s")
		m.run("volume snapshot create %s --name %s", v.GetName(), name)
		m.noteSnapshot(v, name)
	case n < 9 && ready && len(all) < 5 && v.GetBase().GetDepth() < 4:
		name := m.name("v")
		m.run("volume clone %s@%s %s", v.GetName(), s.GetName(), name)
		m.add(name, model.snapshots[s.GetCut()].data[:s.GetSize()])
	case n < 11 && ready && v.GetDataEnd() == 0:
		name := m.name("s")
		m.run("volume rollback %s --to %s --keep-as %s --attached", v.GetName(), s.GetName(), name)
		m.noteSnapshot(v, name)
		clear(model.data[copy(model.data, model.snapshots[s.GetCut()].data[:s.GetSize()]):])
	case n < 13 && v.GetBase() != nil:
		m.run("volume flatten %s --wait", v.GetName())
	case n < 14 && s != nil:
		m.run("volume snapshot delete %s@%s", v.GetName(), s.GetName())
		delete(model.snapshots, s.GetCut())
	case n < 15 && len(all) > 1:
		m.delete(v, m.rnd.IntN(2) == 0)
	case n < 16:
		m.undelete()
	default:
		m.write(v)
	}
}

func (m *restoreModel) random(n int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(1 + m.rnd.IntN(255))
	}
	return b
}

// create makes an empty volume or imports one. Half of them are striped.
func (m *restoreModel) create() {
	name := m.name("v")
	size := 512 * (100 + m.rnd.IntN(400))
	form := "--chunk-size 64K" + []string{"", " --stripe-unit 16K --stripe-count 2"}[m.rnd.IntN(2)]
	if m.rnd.IntN(2) == 0 {
		m.run("volume create %s --size %d %s", name, size, form)
		m.add(name, nil)
		return
	}
	image := m.random(size)
	file := filepath.Join(m.t.TempDir(), "disk.raw")
	e2e.Must(m.t, os.WriteFile(file, image, 0o600))
	m.run("volume create %s --from %s --format raw %s", name, file, form)
	m.add(name, image)
}

func (m *restoreModel) add(name string, data []byte) {
	v := &modelVolume{data: make([]byte, modelBytes), snapshots: map[uint64]modelSnapshot{}}
	copy(v.data, data)
	m.volumes[m.show(name).GetId()] = v
}

func (m *restoreModel) noteSnapshot(v *metav1.Volume, name string) {
	all := m.snapshots(v)
	s := all[slices.IndexFunc(all, func(s *metav1.Snapshot) bool { return s.GetName() == name })]
	m.volumes[v.GetId()].snapshots[s.GetCut()] = modelSnapshot{slices.Clone(m.volumes[v.GetId()].data), int(s.GetSize())}
}

func (m *restoreModel) delete(v *metav1.Volume, now bool) {
	if len(v.GetMappedTo()) > 0 {
		iqn, lun, _ := strings.Cut(v.GetMappedTo()[0], "/")
		m.run("target unmap %s --lun %s", iqn, lun)
	}
	m.run("volume delete %s --with-snapshots --now=%v", v.GetName(), now)
	if now {
		delete(m.volumes, v.GetId())
	}
}

func (m *restoreModel) undelete() {
	if trash := m.list(true); len(trash) > 0 {
		v := trash[m.rnd.IntN(len(trash))]
		m.run("volume undelete %d", v.GetId())
		m.verifyVolume(v.GetName())
	}
}

// login maps a volume unless the metadata has it mapped, and logs in to it.
func (m *restoreModel) login(v *metav1.Volume) (s *initiator.Session) {
	iqn := "iqn.2026-12.dev.ashlar.test:" + m.name("t")
	if len(v.GetMappedTo()) > 0 {
		iqn, _, _ = strings.Cut(v.GetMappedTo()[0], "/")
	} else {
		_, err := m.api.CreateTarget(m.t.Context(), &metav1.CreateTargetRequest{Iqn: iqn})
		e2e.Must(m.t, err)
		_, err = m.api.MapLUN(m.t.Context(), &metav1.MapLUNRequest{Iqn: iqn, Volume: v.GetName()})
		e2e.Must(m.t, err)
	}
	_, err := m.api.AllowInitiator(m.t.Context(), &metav1.AllowInitiatorRequest{Iqn: iqn, Initiator: &metav1.Initiator{Name: e2e.HostName}})
	e2e.Must(m.t, err)
	for began := time.Now(); ; time.Sleep(50 * time.Millisecond) {
		if s, _, err = e2e.Login(m.t, m.cl.Portals[0], iqn, e2e.HostName, 0); err == nil || time.Since(began) > 10*time.Second {
			break
		}
	}
	e2e.Must(m.t, err)
	return s
}

// write writes a few ranges, mostly near the end of the volume, and sometimes zeroes a long one.
func (m *restoreModel) write(v *metav1.Volume) {
	s := m.login(v)
	data := m.volumes[v.GetId()].data
	sectors := int(v.GetSize() / 512)
	defer s.Close()
	for range 3 {
		first := sectors - 1 - m.rnd.IntN(1+m.rnd.IntN(sectors))
		part := data[512*first : 512*min(first+1+m.rnd.IntN(100), sectors)]
		if m.rnd.IntN(5) > 0 {
			m.t.Logf("write %s %d+%d", v.GetName(), 512*first, copy(part, m.random(len(part))))
			e2e.Must(m.t, e2e.Retry(func() error { return s.Write(m.t.Context(), uint64(first), 512, part) }))
		} else {
			first = first / 8 * 8
			if first+8 <= sectors {
				n := (sectors - first) / 8 * 8
				m.t.Logf("unmap %s %d+%d", v.GetName(), 512*first, 512*n)
				clear(data[512*first : 512*(first+n)])
				e2e.Must(m.t, e2e.Retry(func() error { return s.Unmap(m.t.Context(), uint64(first), uint32(n)) }))
			}
		}
	}
}

// restore loses etcd, and restores a backup.
func (m *restoreModel) restore() {
	n := m.rnd.IntN(len(m.backups))
	file := filepath.Join(m.t.TempDir(), "backup.gz")
	m.t.Logf("restore of backup %d of %d", n+1, len(m.backups))
	e2e.Must(m.t, os.WriteFile(file, m.backups[n], 0o600))
	e2e.Must(m.t, errors.Join(m.cl.Kill("metaserver-1"), m.cl.Kill("etcd-1"), os.RemoveAll(filepath.Join(m.cl.Dir(), "etcd-1"))))
	e2e.Must(m.t, errors.Join(m.cl.StartRole(m.t.Context(), "etcd-1"), m.cl.StartRole(m.t.Context(), "metaserver-1")))
	ctx, cancel := context.WithTimeout(m.t.Context(), 3*time.Minute)
	defer cancel()
	_, err := m.cl.AdminUntil(ctx, "metadata", "restore", file, "--older")
	e2e.Must(m.t, err)
	e2e.Eventually(m.t, "all work ends", func() bool {
		return !slices.ContainsFunc(m.list(true), (*metav1.Volume).GetReconciling) && !slices.ContainsFunc(m.list(false), func(v *metav1.Volume) bool {
			return v.GetReconciling() || v.GetWork() != nil && v.GetWork().GetKind() != "import"
		})
	})
}

// verify compares all volumes with the model. It follows the advice of the status about deleted volumes and imports.
func (m *restoreModel) verify() {
	listed := slices.Concat(m.list(false), m.list(true))
	for id := range m.volumes {
		if !slices.ContainsFunc(listed, func(v *metav1.Volume) bool { return v.GetId() == id }) {
			m.t.Fatalf("volume %d is gone", id)
		}
	}
	for _, v := range m.list(false) {
		if m.volumes[v.GetId()] != nil {
			m.verifyVolume(v.GetName())
			continue
		}
		e2e.Says(m.t, m.run("cluster status --alarms"), "Volume "+v.GetName()+" was deleted")
		m.delete(v, true)
	}
}

func (m *restoreModel) verifyVolume(name string) {
	if m.show(name).GetWork().GetKind() == "import" {
		m.run("volume accept %s", name)
	}
	e2e.Eventually(m.t, "the work on "+name+" ends", func() bool { return m.show(name).GetWork() == nil })
	v := m.show(name)
	model := m.volumes[v.GetId()]
	if end := len(bytes.TrimRight(model.data, "\x00")); uint64(end) > max((v.GetSize()+4095)/4096*4096, v.GetDataEnd()) {
		m.t.Fatalf("%s has data up to %d, and the cluster knows of %d and %d", name, end, v.GetSize(), v.GetDataEnd())
	}
	if v.GetDataEnd() != 0 && m.rnd.IntN(2) == 0 {
		m.run("%s", regexp.MustCompile(`volume resize `+name+` --size \w+`).FindString(m.run("cluster status --alarms")))
		v = m.show(name)
	}
	s := m.login(v)
	got := make([]byte, v.GetSize())
	defer s.Close()
	for at := 0; at < len(got); at += e2e.MiB {
		e2e.Must(m.t, e2e.Retry(func() error { return s.Read(m.t.Context(), uint64(at/512), 512, got[at:min(at+e2e.MiB, len(got))]) }))
	}
	m.compare("volume "+name, got, model.data)
	listed := m.snapshots(v)
	if len(listed) != len(model.snapshots) {
		m.t.Fatalf("%s has %d snapshots, and these are listed: %v", name, len(model.snapshots), listed)
	}
	for _, s := range listed {
		want, ok := model.snapshots[s.GetCut()]
		switch {
		case !ok:
			m.t.Fatalf("%s@%s was deleted, and is listed", name, s.GetName())
		case s.GetState() == metav1.SnapshotState_SNAPSHOT_STATE_INCOMPLETE:
		case (s.GetSize()+4095)/4096*4096 < uint64(len(bytes.TrimRight(want.data[:want.size], "\x00"))):
			m.t.Fatalf("%s@%s has %d bytes, which leaves out some of its data", name, s.GetName(), s.GetSize())
		default:
			m.compare(name+"@"+s.GetName(), []byte(m.run("volume export %s@%s -", name, s.GetName())), want.data)
		}
	}
}

func (m *restoreModel) compare(what string, got, want []byte) {
	m.t.Helper()
	for i := range got {
		if got[i] != want[i] {
			m.t.Fatalf("%s of %d bytes has %#x at %d, want %#x", what, len(got), got[i], i, want[i])
		}
	}
}

// freeAll deletes every volume, and waits until the disks are empty.
func (m *restoreModel) freeAll() {
	for _, v := range m.list(false) {
		m.delete(v, true)
	}
	for _, v := range m.list(true) {
		m.run("volume purge %d", v.GetId())
	}
	e2e.Eventually(m.t, "all space is free", func() bool {
		space := e2e.Admin(m.t, m.cl, "chunkserver", "show", "1", "-o", "json")
		return strings.Contains(space, `"versions_bytes": 0,`) && strings.Contains(space, `"content_bytes": 0,`)
	})
	e2e.AwaitHealthy(m.t, m.cl, time.Minute)
}
