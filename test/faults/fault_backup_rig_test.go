//go:build e2e

package faults

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/buckettest"
	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

// backupCallMax limits a call or a command. It only guards against a hang.
const backupCallMax = 3 * time.Minute

// backupVolume is a volume with its expected content.
type backupVolume struct {
	name, family string
	block        int64
	image        sparseImage
}

// expectedBackup is a backup with a copy of each of its volumes, sorted by name.
type expectedBackup struct {
	id      string
	volumes []backupVolume
}

// backupRig is a cluster that backs up to an S3 server through the fault proxy, and what they are expected to hold.
type backupRig struct {
	t      *testing.T
	cl     *cluster.Cluster
	api    metav1.AdminClient
	rnd    *rand.Rand
	server *buckettest.Server
	proxy  *buckettest.Proxy
	repo   *auditedRepository
	traps  *requestTraps

	volumes []*backupVolume
	// backups are finished and not deleted, oldest first.
	backups []*expectedBackup
	names   int
}

func newBackupRig(t *testing.T, seed uint64, opt cluster.Options) *backupRig {
	e2e.SkipForeign(t)
	t.Logf("E2E_SEED=%d", seed)
	r := &backupRig{t: t, rnd: rand.New(rand.NewPCG(seed, 0)), server: buckettest.StartServer(t)}
	r.proxy = buckettest.StartProxy(t, r.server)
	opt.Volume = "demo=1MiB"
	opt.Env = append(opt.Env, "ASHLAR_NICE=0", "ASHLAR_COPYSETS_PER_CHUNKSERVER=4")
	r.cl = e2e.StartCluster(t, opt)
	r.traps = newRequestTraps(t, r.proxy)
	meta, err := metaclient.Dial(r.cl.Meta, metaclient.Options{})
	e2e.Must(t, err)
	t.Cleanup(func() { _ = meta.Close() })
	r.api = meta.Admin()
	r.deleteVolume(&backupVolume{name: "demo"})
	r.repo = r.addRepository("offsite")
	return r
}

// backupCall makes a call that must succeed.
func backupCall[Q, R, O any](r *backupRig, call func(context.Context, Q, ...O) (R, error), request Q) R {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), backupCallMax)
	defer cancel()
	reply, err := call(ctx, request)
	if err != nil {
		r.t.Fatalf("%T %v: %v", request, request, err)
	}
	return reply
}

func (r *backupRig) logf(format string, args ...any) {
	r.t.Helper()
	r.t.Log(time.Now().Format("15:04:05.000"), fmt.Sprintf(format, args...))
}

// try runs a command. Its error has the command's output, but not its arguments.
func (r *backupRig) try(format string, args ...any) error {
	ctx, cancel := context.WithTimeout(r.t.Context(), backupCallMax)
	defer cancel()
	line := strings.Fields(fmt.Sprintf(format, args...))
	if _, err := r.cl.AdminUntil(ctx, line...); err != nil {
		return fmt.Errorf("ashlar %s %s: %s", line[0], line[1], strings.TrimPrefix(err.Error(), "ashlar "+strings.Join(line, " ")+": "))
	}
	return nil
}

func (r *backupRig) run(format string, args ...any) {
	r.t.Helper()
	r.logf(format, args...)
	e2e.Must(r.t, r.try(format, args...))
}

// fails runs a command that must fail with the texts in its error.
func (r *backupRig) fails(line string, texts ...string) {
	r.t.Helper()
	err := r.try("%s", line)
	if err == nil {
		r.t.Fatalf("%s has succeeded", line)
	}
	r.logf("%v", err)
	e2e.Says(r.t, err.Error(), texts...)
	if strings.Contains(err.Error(), r.server.AccessKeySecret) {
		r.t.Errorf("the error of %s contains the secret", line)
	}
}

func (r *backupRig) newName(prefix string) string {
	r.names++
	return fmt.Sprintf("%s%03d", prefix, r.names)
}

func (r *backupRig) show(name string) *metav1.Volume {
	r.t.Helper()
	return backupCall(r, r.api.ShowVolume, &metav1.ShowVolumeRequest{Name: name})
}

// adopt adds an existing volume to those that are expected.
func (r *backupRig) adopt(name string, block int64, image sparseImage) *backupVolume {
	r.t.Helper()
	shown := r.show(name)
	if int64(shown.GetSize()) != image.size || int64(shown.GetLogicalBlock()) != block {
		r.t.Fatalf("%s has %d bytes in blocks of %d, want %d and %d", name, shown.GetSize(), shown.GetLogicalBlock(), image.size, block)
	}
	v := &backupVolume{name, hex.EncodeToString(shown.GetNaa()), block, image.clone()}
	r.volumes = append(r.volumes, v)
	return v
}

func (r *backupRig) createVolume(q *metav1.CreateVolumeRequest) *backupVolume {
	q.Name = r.newName("v")
	r.logf("create %v", q)
	return r.adopt(q.GetName(), int64(backupCall(r, r.api.CreateVolume, q).GetLogicalBlock()), newSparseImage(int64(q.GetSize())))
}

// createSparse creates a volume of three slices. The last one ends within a block of the backup format.
func (r *backupRig) createSparse() *backupVolume {
	return r.createVolume(&metav1.CreateVolumeRequest{Size: uint64(2*backupSlice + 3*e2e.MiB + 3*imageSector)})
}

func (r *backupRig) createSmall() *backupVolume {
	return r.createVolume(&metav1.CreateVolumeRequest{Size: 4 * e2e.MiB})
}

func (r *backupRig) unmap(v *backupVolume) {
	for _, mapping := range r.show(v.name).GetMappedTo() {
		iqn, _, _ := strings.Cut(mapping, "/")
		backupCall(r, r.api.UnmapLUN, &metav1.UnmapLUNRequest{Iqn: iqn, Confirmed: new(true)})
	}
}

// deleteVolume fails if a job still holds the volume or one of its snapshots.
func (r *backupRig) deleteVolume(v *backupVolume) {
	r.t.Helper()
	r.unmap(v)
	backupCall(r, r.api.DeleteVolume, &metav1.DeleteVolumeRequest{Name: v.name, Now: true, WithSnapshots: true})
	r.volumes = slices.DeleteFunc(r.volumes, func(other *backupVolume) bool { return other == v })
}

func (r *backupRig) newTarget() string {
	iqn := "iqn.2026-12.dev.ashlar.test:" + r.newName("t")
	backupCall(r, r.api.CreateTarget, &metav1.CreateTargetRequest{Iqn: iqn})
	withoutCHAP := &metav1.AllowInitiatorRequest{Iqn: iqn, Initiator: &metav1.Initiator{Name: e2e.HostName}, ReplaceCredentials: true}
	backupCall(r, r.api.AllowInitiator, withoutCHAP)
	return iqn
}

// login maps a volume if necessary, and returns a session that the caller closes.
func (r *backupRig) login(v *backupVolume) (s *initiator.Session) {
	r.t.Helper()
	var iqn string
	if mapped := r.show(v.name).GetMappedTo(); len(mapped) > 0 {
		iqn, _, _ = strings.Cut(mapped[0], "/")
	} else {
		iqn = r.newTarget()
		backupCall(r, r.api.MapLUN, &metav1.MapLUNRequest{Iqn: iqn, Volume: v.name})
	}
	e2e.Eventually(r.t, "a host sees "+v.name+" with its size", func() bool {
		var size uint64
		var err error
		if s, size, err = e2e.Login(r.t, r.cl.Portals[0], iqn, e2e.HostName, 0); err == nil && int64(size) != v.image.size {
			s.Close()
		}
		return err == nil && int64(size) == v.image.size
	})
	return s
}

func (r *backupRig) write(s *initiator.Session, v *backupVolume, offset int64, data []byte) {
	r.t.Helper()
	for part := range slices.Chunk(data, e2e.MiB) {
		e2e.Must(r.t, e2e.Retry(func() error { return s.Write(r.t.Context(), uint64(offset/v.block), int(v.block), part) }))
		v.image.write(offset, part)
		offset += int64(len(part))
	}
}

// change overwrites the same blocks in each slice, so that older packs become garbage, and some at random.
func (r *backupRig) change(volumes ...*backupVolume) {
	r.t.Helper()
	for _, v := range volumes {
		s := r.login(v)
		borders := v.image.borders()
		for _, offset := range borders[:len(borders)-1] {
			r.write(s, v, offset, randomData(r.rnd, 16<<10, 256))
		}
		offset, length := v.image.randomRange(r.rnd, v.block, 64<<10)
		r.write(s, v, offset, randomData(r.rnd, length, 4))
		s.Close()
	}
}

// awaitJob returns a job after it has ended.
func (r *backupRig) awaitJob(j *metav1.Job) *metav1.Job {
	r.t.Helper()
	for began := time.Now(); j.GetEndedUnixMs() == 0; time.Sleep(20 * time.Millisecond) {
		j = backupCall(r, r.api.ShowJob, &metav1.ShowJobRequest{Id: j.GetId()})
		if e2e.Elapsed(began) > backupCallMax {
			r.t.Fatalf("the job does not end: %v", j)
		}
	}
	return j
}

func (r *backupRig) awaitDone(j *metav1.Job) *metav1.Job {
	r.t.Helper()
	j = r.awaitJob(j)
	if j.GetState() != "done" {
		r.t.Fatalf("the job has not succeeded: %v", j)
	}
	return j
}

func (r *backupRig) awaitNoJobs() {
	r.t.Helper()
	for range 10 { // a job that ends may start a prune
		jobs := backupCall(r, r.api.ListJobs, &metav1.ListJobsRequest{}).GetJobs()
		if len(jobs) == 0 {
			return
		}
		for _, j := range jobs {
			r.awaitJob(j)
		}
	}
	r.t.Fatal("the cluster keeps starting jobs")
}

// startedJob is a job with the function that waits for its end, and updates what the rig expects.
type startedJob struct {
	job *metav1.Job
	end func() *metav1.Job
}

// succeed waits for a job that must succeed.
func (r *backupRig) succeed(s startedJob) *metav1.Job {
	r.t.Helper()
	return r.awaitDone(s.end())
}

// startBackup starts a backup that is expected to have the content that volumes has now.
func (r *backupRig) startBackup(q *metav1.CreateBackupRequest, volumes ...*backupVolume) startedJob {
	r.t.Helper()
	b := &expectedBackup{}
	for _, v := range volumes {
		q.Volumes = append(q.Volumes, v.name)
		b.volumes = append(b.volumes, backupVolume{v.name, v.family, v.block, v.image.clone()})
	}
	slices.SortFunc(b.volumes, func(a, b backupVolume) int { return strings.Compare(a.name, b.name) })
	j := backupCall(r, r.api.CreateBackup, q)
	r.logf("job %d: backup %s of %v", j.GetId(), j.GetBackup(), q)
	return startedJob{j, func() *metav1.Job {
		ended := r.awaitJob(j)
		b.id = j.GetBackup()
		if ended.GetState() == "done" {
			r.backups = append(r.backups, b)
		}
		return ended
	}}
}

func (r *backupRig) backUp(volumes ...*backupVolume) *expectedBackup {
	r.t.Helper()
	r.succeed(r.startBackup(&metav1.CreateBackupRequest{}, volumes...))
	return r.backups[len(r.backups)-1]
}

// backupsOf returns the backups that include a volume, oldest first.
func (r *backupRig) backupsOf(v *backupVolume) []*expectedBackup {
	return slices.DeleteFunc(slices.Clone(r.backups), func(b *expectedBackup) bool {
		return !slices.ContainsFunc(b.volumes, func(member backupVolume) bool { return member.family == v.family })
	})
}

// startDelete deletes a backup, and returns its prune.
func (r *backupRig) startDelete(b *expectedBackup) startedJob {
	r.t.Helper()
	j := backupCall(r, r.api.DeleteBackup, &metav1.DeleteBackupRequest{Backup: &metav1.BackupSelector{Id: b.id}})
	r.logf("job %d: delete backup %s", j.GetId(), b.id)
	r.backups = slices.DeleteFunc(r.backups, func(other *expectedBackup) bool { return other == b })
	return startedJob{j, func() *metav1.Job { return r.awaitJob(j) }}
}

// startRestore restores a backup to new volumes. If it succeeds, they are expected to exist.
func (r *backupRig) startRestore(b *expectedBackup, keepIdentity bool) startedJob {
	r.t.Helper()
	q := &metav1.RestoreBackupRequest{Backup: &metav1.BackupSelector{Id: b.id}, KeepIdentity: keepIdentity}
	for range b.volumes {
		q.Names = append(q.Names, r.newName("r"))
	}
	j := backupCall(r, r.api.RestoreBackup, q)
	r.logf("job %d: restore %v", j.GetId(), q)
	return startedJob{j, func() *metav1.Job {
		ended := r.awaitJob(j)
		if ended.GetState() == "done" {
			for i, v := range b.volumes {
				r.adopt(q.GetNames()[i], v.block, v.image)
			}
		}
		return ended
	}}
}

// volumesOf returns the expected volumes that a job names.
func (r *backupRig) volumesOf(j *metav1.Job) []*backupVolume {
	return slices.DeleteFunc(slices.Clone(r.volumes), func(v *backupVolume) bool { return !slices.Contains(j.GetVolumes(), v.name) })
}

// checkUnusable checks that no data can be read from the volumes of a restore.
func (r *backupRig) checkUnusable(j *metav1.Job) {
	r.t.Helper()
	for _, name := range j.GetVolumes() {
		_, mapped := r.api.MapLUN(r.t.Context(), &metav1.MapLUNRequest{Iqn: r.newTarget(), Volume: name})
		_, taken := r.api.CreateSnapshot(r.t.Context(), &metav1.CreateSnapshotRequest{Volumes: []string{name}, Name: "early"})
		_, saved := r.api.CreateBackup(r.t.Context(), &metav1.CreateBackupRequest{Volumes: []string{name}})
		if mapped == nil || taken == nil || saved == nil {
			r.t.Fatalf("%s is usable before its restore has finished: map: %v; snapshot: %v; backup: %v", name, mapped, taken, saved)
		}
	}
}

// checkVolume reads a volume as a host. It skips only what is deallocated, and expected to be zero.
func (r *backupRig) checkVolume(v *backupVolume) {
	r.t.Helper()
	s := r.login(v)
	defer s.Close()
	err := v.image.compare(r.mappedExtents(s, v), func(data []byte, offset int64) error {
		return e2e.Retry(func() error { return s.Read(r.t.Context(), uint64(offset/v.block), int(v.block), data) })
	})
	if err != nil {
		r.t.Fatalf("volume %s: %v", v.name, err)
	}
}

// mappedExtents returns the offsets of the extents that have mapped blocks (GET LBA STATUS, SBC-3 5.5).
func (r *backupRig) mappedExtents(s *initiator.Session, v *backupVolume) (offsets []int64) {
	for next := int64(0); next < v.image.size; {
		c := &initiator.Command{CDB: [16]byte{0x9e, 0x12}, In: make([]byte, 4096)}
		binary.BigEndian.PutUint64(c.CDB[2:], uint64(next/v.block))
		binary.BigEndian.PutUint32(c.CDB[10:], uint32(len(c.In)))
		e2e.Must(r.t, e2e.Retry(func() error { _, err := s.Do(r.t.Context(), c); return err }))
		for descriptor := range slices.Chunk(c.In[8:4+binary.BigEndian.Uint32(c.In)], 16) {
			offset := next - next%backupExtent
			for next += int64(binary.BigEndian.Uint32(descriptor[8:])) * v.block; descriptor[12]&0xf == 0 && offset < next; offset += backupExtent {
				offsets = append(offsets, offset)
			}
		}
	}
	return offsets
}

// checkOutput runs a command with a file name as its last argument, and compares that file.
func (r *backupRig) checkOutput(want sparseImage, line string) {
	r.t.Helper()
	file := filepath.Join(r.t.TempDir(), "image.raw")
	e2e.Must(r.t, r.try("%s %s", line, file))
	if err := want.compareFile(file); err != nil {
		r.t.Fatalf("%s: %v", line, err)
	}
	e2e.Must(r.t, os.Remove(file))
}

func (r *backupRig) checkExtracted(b *expectedBackup) {
	r.t.Helper()
	for _, v := range b.volumes {
		r.checkOutput(v.image, fmt.Sprintf("backup extract %s@%s %s", v.name, b.id, r.repo.directFlags()))
	}
}

// checkBackups restores and extracts backups, and compares every byte.
func (r *backupRig) checkBackups(backups ...*expectedBackup) {
	r.t.Helper()
	for batch := range slices.Chunk(backups, 8) {
		var restores []startedJob
		for _, b := range batch {
			restores = append(restores, r.startRestore(b, false))
		}
		for i, b := range batch {
			r.checkExtracted(b)
			for _, v := range r.volumesOf(r.succeed(restores[i])) {
				r.checkVolume(v)
				r.deleteVolume(v)
			}
		}
	}
}

// checkListed compares the list of backups, from the metadata or from a scan of the repository.
func (r *backupRig) checkListed(scan bool) {
	r.t.Helper()
	var got, want []string
	reply := backupCall(r, r.api.ListBackups, &metav1.ListBackupsRequest{Scan: scan})
	for _, b := range reply.GetBackups() {
		got = append(got, b.GetVolume()+"@"+b.GetRef().GetId())
	}
	for _, b := range r.backups {
		for _, v := range b.volumes {
			want = append(want, v.name+"@"+b.id)
		}
	}
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) || len(reply.GetWarnings()) > 0 {
		r.t.Fatalf("listed with scan=%v: %v with the warnings %q, want %v", scan, got, reply.GetWarnings(), want)
	}
}

// checkNoLeftovers waits until only the expected volumes exist, and backups keep no snapshot but that of each volume's
// last backup.
func (r *backupRig) checkNoLeftovers() {
	r.t.Helper()
	r.awaitNoJobs()
	last := map[string]string{}
	for _, b := range backupCall(r, r.api.ListBackups, &metav1.ListBackupsRequest{}).GetBackups() {
		last[b.GetRef().GetFamily()] = b.GetSnapshot()
	}
	base := map[string]string{}
	for _, v := range r.volumes {
		base[v.name] = last[v.family]
	}
	for began := time.Now(); ; time.Sleep(100 * time.Millisecond) {
		left := map[string]bool{}
		for _, v := range backupCall(r, r.api.ListVolumes, &metav1.ListVolumesRequest{}).GetVolumes() {
			if _, ok := base[v.GetName()]; !ok && v.GetState() != metav1.VolumeState_VOLUME_STATE_DELETING {
				left[v.GetName()] = true
			}
		}
		for _, s := range backupCall(r, r.api.ListSnapshots, &metav1.ListSnapshotsRequest{}).GetSnapshots() {
			kept := s.GetName() == base[s.GetVolume()]
			if s.GetForBackup() && !kept && s.GetState() != metav1.SnapshotState_SNAPSHOT_STATE_DELETING {
				left[s.GetVolume()+"@"+s.GetName()] = true
			}
		}
		if len(left) == 0 {
			return
		}
		if e2e.Elapsed(began) > 90*time.Second {
			r.t.Fatalf("left behind: %v", slices.Sorted(maps.Keys(left)))
		}
	}
}

// checkAll checks everything that must hold after a fault. It prunes first, so it restores from what the prune has kept.
func (r *backupRig) checkAll() {
	r.t.Helper()
	r.checkNoLeftovers()
	r.checkListed(false)
	r.checkListed(true)
	r.checkPrune()
	r.checkBackups(r.backups...)
}

// checkDeletable deletes all volumes and backups. Nothing may hold them, and no pack, index or manifest may remain.
func (r *backupRig) checkDeletable() {
	r.t.Helper()
	for len(r.volumes) > 0 {
		r.deleteVolume(r.volumes[0])
	}
	for len(r.backups) > 0 {
		r.startDelete(r.backups[0])
	}
	r.awaitNoJobs()
	r.checkObjects()
	r.checkListed(true)
	e2e.Eventually(r.t, "all volumes and snapshots are gone", func() bool {
		return len(backupCall(r, r.api.ListVolumes, &metav1.ListVolumesRequest{}).GetVolumes()) == 0 &&
			len(backupCall(r, r.api.ListSnapshots, &metav1.ListSnapshotsRequest{}).GetSnapshots()) == 0
	})
}
