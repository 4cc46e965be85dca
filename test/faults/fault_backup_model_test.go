//go:build e2e

package faults

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/buckettest"
	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/scripts/e2e/cluster"
)

const backupModelVolumesMax, backupModelBackupsMax = 4, 8

// expectedSnapshot is a snapshot of one or more volumes.
type expectedSnapshot struct {
	name   string
	images map[*backupVolume]sparseImage
}

// backupModel draws operations on volumes and backups.
type backupModel struct {
	*backupRig
	// snapshots are those that the test has taken. The cluster deletes those of backups by itself.
	snapshots []*expectedSnapshot
	// held has the volumes of the backup that waits for a request.
	held []*backupVolume
	ran  map[string]int
}

// backupOperation is an operation of the model. run returns false if it does not apply.
type backupOperation struct {
	name   string
	weight int
	run    func(m *backupModel, v *backupVolume) bool
}

// volumeOperations can run while a backup is in progress.
var volumeOperations = []backupOperation{
	{"write", 12, (*backupModel).writeSome},
	{"snapshot", 4, (*backupModel).takeSnapshot},
	{"rollback", 4, (*backupModel).rollBack},
	{"clone", 3, (*backupModel).cloneSnapshot},
	{"flatten", 4, (*backupModel).flatten},
	{"resize", 3, (*backupModel).resize},
	{"rename", 1, (*backupModel).rename},
	{"delete snapshot", 2, (*backupModel).deleteSnapshot},
	{"delete base", 2, (*backupModel).deleteBase},
	{"delete volume", 2, (*backupModel).removeVolume},
	{"delete backup", 4, (*backupModel).deleteBackup},
	{"restore", 3, (*backupModel).restoreBackup},
	{"create", 1, (*backupModel).create},
}

var jobOperations = []backupOperation{
	{"backup", 14, (*backupModel).plainBackup},
	{"backup of a snapshot", 4, (*backupModel).snapshotBackup},
	{"held backup", 8, (*backupModel).heldBackup},
	{"prune", 3, func(m *backupModel, _ *backupVolume) bool { m.checkLate(); return true }},
}

// TestFaultBackupModel runs random operations on volumes and backups, while some requests to the bucket fail. It compares
// each new backup with a model, and all of them after each failover and metadata restore. E2E_SEED is the first seed,
// and E2E_ROUNDS the number of clusters.
func TestFaultBackupModel(t *testing.T) {
	first := e2e.Number(t, "E2E_SEED", 1)
	for seed := first; seed < first+e2e.Number(t, "E2E_ROUNDS", 1); seed++ {
		t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
			m := &backupModel{backupRig: newBackupRig(t, uint64(seed), cluster.Options{Metaservers: 2, Workers: 2}), ran: map[string]int{}}
			m.proxy.SetTimeout(50 * time.Millisecond)
			m.traps.setFaults(buckettest.Random(uint64(seed), 0.02))
			m.create(nil)
			m.create(nil)
			for _, fault := range []func(){m.failOver, m.restoreMetadata, func() {}} {
				for range 35 {
					m.step(slices.Concat(volumeOperations, jobOperations))
				}
				fault()
				m.awaitNoJobs()
				m.traps.withoutFaults(func() {
					m.proxy.LandLate()
					m.checkAll()
				})
				for _, v := range m.volumes {
					m.checkVolume(v)
				}
			}
			m.traps.withoutFaults(m.checkDeletable)
			t.Logf("operations: %v; faults: %v", m.ran, m.proxy.Actions())
		})
	}
}

func (m *backupModel) step(operations []backupOperation) {
	var weighted []backupOperation
	for _, o := range operations {
		weighted = append(weighted, slices.Repeat([]backupOperation{o}, o.weight)...)
	}
	for {
		if o := weighted[m.rnd.IntN(len(weighted))]; o.run(m, m.volumes[m.rnd.IntN(len(m.volumes))]) {
			m.ran[o.name]++
			return
		}
	}
}

// checkLate lets the requests that have timed out take effect, and checks a prune.
func (m *backupModel) checkLate() {
	m.awaitNoJobs()
	m.traps.withoutFaults(func() {
		m.proxy.LandLate()
		m.checkPrune()
	})
}

func (m *backupModel) create(*backupVolume) bool {
	if len(m.volumes) >= backupModelVolumesMax {
		return false
	}
	q := &metav1.CreateVolumeRequest{LogicalBlock: []uint32{512, 512, 4096}[m.rnd.IntN(3)]}
	q.Size = uint64(q.GetLogicalBlock()) * (1 + m.rnd.Uint64N(2*e2e.MiB/uint64(q.GetLogicalBlock())))
	switch m.rnd.IntN(4) {
	case 0:
		q.Size += uint64(2*backupSlice - e2e.MiB)
	case 1:
		q.Size += uint64(backupSlice - e2e.MiB)
	case 2:
		q.ChunkSize = 64 << 10
		q.StripeUnit = 16 << 10
		q.StripeCount = 2
	}
	return m.writeSome(m.createVolume(q))
}

// writeSome writes random data, compressible data, zeroes or the same data again, and unmaps.
func (m *backupModel) writeSome(v *backupVolume) bool {
	s := m.login(v)
	defer s.Close()
	for range 1 + m.rnd.IntN(4) {
		kind := m.rnd.IntN(8)
		if kind < 2 {
			if offset, length := v.image.randomRange(m.rnd, 4096, e2e.MiB); length > 0 {
				m.logf("unmap %s %d+%d", v.name, offset, length)
				e2e.Must(m.t, e2e.Retry(func() error { return s.Unmap(m.t.Context(), uint64(offset/v.block), uint32(length/v.block)) }))
				v.image.write(offset, make([]byte, length))
			}
			continue
		}
		offset, length := v.image.randomRange(m.rnd, v.block, []int64{8 << 10, 600 << 10}[m.rnd.IntN(2)])
		data := v.image.read(offset, length)
		if kind > 2 {
			data = randomData(m.rnd, length, []int{1, 3, 256, 256, 256}[kind-3])
		}
		m.logf("write %s %d+%d, kind %d", v.name, offset, length, kind)
		m.write(s, v, offset, data)
	}
	return true
}

// group returns a volume, and sometimes others with it.
func (m *backupModel) group(v *backupVolume) []*backupVolume {
	alone := m.rnd.IntN(2) == 0
	return slices.DeleteFunc(slices.Clone(m.volumes), func(other *backupVolume) bool { return other != v && (alone || m.rnd.IntN(2) == 0) })
}

func (m *backupModel) noteSnapshot(name string, volumes ...*backupVolume) {
	s := &expectedSnapshot{name, map[*backupVolume]sparseImage{}}
	for _, v := range volumes {
		s.images[v] = v.image.clone()
	}
	m.snapshots = append(m.snapshots, s)
}

func (m *backupModel) takeSnapshot(v *backupVolume) bool {
	q := &metav1.CreateSnapshotRequest{Name: m.newName("s")}
	group := m.group(v)
	for _, v := range group {
		q.Volumes = append(q.Volumes, v.name)
	}
	m.logf("snapshot %v", q)
	backupCall(m.backupRig, m.api.CreateSnapshot, q)
	m.noteSnapshot(q.GetName(), group...)
	return true
}

// pickSnapshot returns a snapshot of a volume, or nil.
func (m *backupModel) pickSnapshot(v *backupVolume) *expectedSnapshot {
	all := slices.DeleteFunc(slices.Clone(m.snapshots), func(s *expectedSnapshot) bool { return s.images[v].size == 0 })
	if len(all) == 0 {
		return nil
	}
	return all[m.rnd.IntN(len(all))]
}

func (m *backupModel) rollBack(v *backupVolume) bool {
	s := m.pickSnapshot(v)
	if s == nil {
		return false
	}
	kept := m.newName("s")
	m.run("volume rollback %s --to %s --keep-as %s --attached", v.name, s.name, kept)
	m.noteSnapshot(kept, v)
	v.image = s.images[v].clone()
	return true
}

func (m *backupModel) cloneSnapshot(v *backupVolume) bool {
	s := m.pickSnapshot(v)
	if s == nil || len(m.volumes) >= backupModelVolumesMax || m.show(v.name).GetBase().GetDepth() > 2 {
		return false
	}
	name := m.newName("c")
	m.run("volume clone %s@%s %s", v.name, s.name, name)
	m.adopt(name, v.block, s.images[v])
	return true
}

func (m *backupModel) flatten(v *backupVolume) bool {
	if m.show(v.name).GetBase() == nil {
		return false
	}
	m.run("volume flatten %s --wait", v.name)
	return true
}

func (m *backupModel) resize(v *backupVolume) bool {
	growth := v.block * (1 + m.rnd.Int64N(e2e.MiB/v.block))
	if shown := m.show(v.name); m.rnd.IntN(3) == 0 && shown.GetStripeCount() < 2 && v.image.size < 2*backupSlice {
		growth += backupSlice
	}
	v.image.size += growth
	m.run("volume resize %s --size %d", v.name, v.image.size)
	return true
}

func (m *backupModel) rename(v *backupVolume) bool {
	name := m.newName("n")
	m.run("volume rename %s %s", v.name, name)
	v.name = name
	return true
}

func (m *backupModel) deleteSnapshot(v *backupVolume) bool {
	s := m.pickSnapshot(v)
	if s == nil || slices.Contains(m.held, v) {
		return false
	}
	m.run("volume snapshot delete %s@%s", v.name, s.name)
	delete(s.images, v)
	return true
}

// deleteBase deletes the snapshots that the cluster keeps for backups. Those of a running backup are protected.
func (m *backupModel) deleteBase(v *backupVolume) bool {
	all := backupCall(m.backupRig, m.api.ListSnapshots, &metav1.ListSnapshotsRequest{Volume: v.name}).GetSnapshots()
	for _, s := range all {
		if !s.GetForBackup() || s.GetState() != metav1.SnapshotState_SNAPSHOT_STATE_READY {
			continue
		}
		_, err := m.api.DeleteSnapshot(m.t.Context(), &metav1.DeleteSnapshotRequest{Volumes: []string{v.name}, Name: s.GetName()})
		m.logf("delete %s@%s: %v", v.name, s.GetName(), err)
		if code := grpcstatus.Code(err); code != codes.NotFound && (code != codes.FailedPrecondition || !slices.Contains(m.held, v)) {
			e2e.Must(m.t, err)
		}
	}
	return true
}

func (m *backupModel) removeVolume(v *backupVolume) bool {
	if len(m.volumes) < 2 || slices.Contains(m.held, v) {
		return false
	}
	m.logf("delete volume %s", v.name)
	m.deleteVolume(v)
	return true
}

// deleteBackup does not wait for the prune.
func (m *backupModel) deleteBackup(*backupVolume) bool {
	if len(m.backups) == 0 {
		return false
	}
	m.startDelete(m.backups[m.rnd.IntN(len(m.backups))])
	return true
}

// restoreBackup keeps the restored volumes. If the originals are gone, they take their identities, and so continue their
// backups.
func (m *backupModel) restoreBackup(*backupVolume) bool {
	if len(m.backups) == 0 {
		return false
	}
	b := m.backups[m.rnd.IntN(len(m.backups))]
	if len(m.volumes)+len(b.volumes) > backupModelVolumesMax+1 {
		return false
	}
	gone := !slices.ContainsFunc(m.volumes, func(v *backupVolume) bool { return slices.Contains(m.backupsOf(v), b) })
	for _, v := range m.volumesOf(m.succeed(m.startRestore(b, gone))) {
		m.checkVolume(v)
	}
	if gone {
		m.ran["restore with identity"]++
	}
	return true
}

// checkNewest extracts the newest backup, and keeps the number of backups within its limit.
func (m *backupModel) checkNewest() bool {
	m.checkExtracted(m.backups[len(m.backups)-1])
	for len(m.backups) > backupModelBackupsMax {
		m.deleteBackup(nil)
	}
	return true
}

func (m *backupModel) plainBackup(v *backupVolume) bool {
	m.succeed(m.startBackup(&metav1.CreateBackupRequest{Full: m.rnd.IntN(12) == 0}, m.group(v)...))
	return m.checkNewest()
}

// snapshotBackup backs up an existing snapshot, which may be older than the last backup.
func (m *backupModel) snapshotBackup(v *backupVolume) bool {
	s := m.pickSnapshot(v)
	if s == nil {
		return false
	}
	var then []*backupVolume
	for _, v := range m.volumes {
		if image, ok := s.images[v]; ok {
			then = append(then, &backupVolume{v.name, v.family, v.block, image})
		}
	}
	m.succeed(m.startBackup(&metav1.CreateBackupRequest{Snapshot: s.name}, then...))
	return m.checkNewest()
}

// startHeld starts a backup, and returns when it waits for a request or has ended.
func (m *backupModel) startHeld(v *backupVolume) (startedJob, *requestTrap) {
	m.held = m.group(v)
	m.writeSome(v)
	m.awaitNoJobs() // a prune would run into the trap
	trap := m.traps.set([]string{"list state", "put data", "put index", "create backup"}[m.rnd.IntN(4)], 0, m.held...)
	started := m.startBackup(&metav1.CreateBackupRequest{}, m.held...)
	m.logf("waits for %q: %v", trap.kind, m.awaitTrap(trap, started.job))
	return started, trap
}

// heldBackup runs other operations during a backup, and then lets it finish or cancels it.
func (m *backupModel) heldBackup(v *backupVolume) bool {
	started, trap := m.startHeld(v)
	for range 1 + m.rnd.IntN(3) {
		m.step(volumeOperations)
	}
	m.held = nil
	if m.rnd.IntN(3) > 0 {
		m.release(trap)
		m.succeed(started)
		return m.checkNewest()
	}
	m.logf("cancel job %d", started.job.GetId())
	backupCall(m.backupRig, m.api.CancelJob, &metav1.CancelJobRequest{Id: started.job.GetId()})
	if j := started.end(); j.GetState() == "failed" {
		m.t.Fatalf("the backup has failed: %v", j)
	}
	m.ran["cancel"]++
	m.awaitNoJobs()
	m.release(trap)
	return true
}

// failOver kills the active metaserver during a backup.
func (m *backupModel) failOver() {
	started, trap := m.startHeld(m.volumes[m.rnd.IntN(len(m.volumes))])
	restart := killRole(m.backupRig, metaserver(active(m.t, m.cl, time.Minute)))
	m.release(trap)
	m.succeed(started)
	m.held = nil
	restart()
}

// restoreMetadata saves the metadata during a backup, and restores it after later backups, deletions and prunes. The
// repository decides which backups exist.
func (m *backupModel) restoreMetadata() {
	file := filepath.Join(m.t.TempDir(), "metadata.gz")
	for _, v := range m.volumes {
		m.login(v).Close() // the saved metadata has all mappings
	}
	started, trap := m.startHeld(m.volumes[m.rnd.IntN(len(m.volumes))])
	m.run("metadata backup %s", file)
	m.release(trap)
	m.succeed(started)
	m.held = nil
	for range m.rnd.IntN(8) {
		m.step([]backupOperation{
			{"write", 1, (*backupModel).writeSome}, {"backup", 1, (*backupModel).plainBackup}, {"delete backup", 1, (*backupModel).deleteBackup},
		})
	}
	m.awaitNoJobs() // a deletion is final when its tombstones are written
	metaservers := m.cl.Roles("metaserver")
	for _, role := range metaservers {
		e2e.Must(m.t, m.cl.Kill(role))
	}
	e2e.Must(m.t, errors.Join(m.cl.Kill("etcd-1"), os.RemoveAll(filepath.Join(m.cl.Dir(), "etcd-1"))))
	for _, role := range append([]string{"etcd-1"}, metaservers...) {
		e2e.Must(m.t, m.cl.StartRole(m.t.Context(), role))
	}
	m.metadataRestored = time.Now()
	m.run("metadata restore %s --older", file)
	e2e.Eventually(m.t, "the volumes have been compared with their copysets", func() bool {
		return !slices.ContainsFunc(backupCall(m.backupRig, m.api.ListVolumes, &metav1.ListVolumesRequest{}).GetVolumes(), (*metav1.Volume).GetReconciling)
	})
	m.checkListed(true)
	m.plainBackup(m.volumes[0])
}
