package console

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// endedJobsShown is the number of ended jobs on the Backups page. The Jobs page has all.
const endedJobsShown = 5

// job is a job of the workers in a table.
type job struct{ *metav1.Job }

// Ended reports whether the job is done, has failed or was canceled.
func (j job) Ended() bool { return adminapi.JobEnded(j.Job) }

// Progress describes how far the job has come.
func (j job) Progress() string { return adminapi.JobProgress(j.Job) }

// Badge returns the job's state.
func (j job) Badge() badge {
	switch state := j.GetState(); {
	case state == apistate.JobFailed:
		return badge{state, "critical"}
	case state == apistate.JobDone && len(j.GetLost()) > 0:
		return badge{"done, with losses", "warning"}
	case state == apistate.JobRunning && j.GetError() != "":
		return badge{"retrying", "warning"}
	case state == apistate.JobWaiting && j.GetError() != "":
		return badge{state, "warning"}
	case state == apistate.JobWaiting || state == apistate.JobCanceled:
		return badge{state, "idle"}
	}
	return badge{Word: j.GetState()}
}

// jobs returns the jobs in progress and those that have ended, each newest first.
func (v *visit) jobs(ctx context.Context) (active, ended []job, err error) {
	r, err := v.admin.ListJobs(ctx, &metav1.ListJobsRequest{Ended: true})
	for _, j := range slices.Backward(r.GetJobs()) {
		if adminapi.JobEnded(j) {
			ended = append(ended, job{j})
		} else {
			active = append(active, job{j})
		}
	}
	return active, ended, err
}

func jobsPage(ctx context.Context, v *visit) (data, error) {
	active, ended, err := v.jobs(ctx)
	return data{"Jobs": paged(v, append(active, ended...))}, err
}

func (v *visit) jobID() uint64 {
	id, _ := strconv.ParseUint(v.Field("job"), 10, 64) // no job has the id 0
	return id
}

func cancelJobPage(ctx context.Context, v *visit) (data, error) {
	j, err := v.admin.ShowJob(ctx, &metav1.ShowJobRequest{Id: v.jobID()})
	return data{"Job": job{j}}, err
}

func cancelJob(ctx context.Context, v *visit) (string, error) {
	j, err := v.admin.CancelJob(ctx, &metav1.CancelJobRequest{Id: v.jobID()})
	if j.GetState() == apistate.JobDone {
		err = fmt.Errorf("job %d was not canceled, because it has already finished", j.GetId())
	}
	return "/backups?done=job-canceled", err
}

// backups returns a page of the backups that match the fields "volume" and "repository", newest first.
func (v *visit) backups(ctx context.Context, scan bool) (data, error) {
	r, err := v.admin.ListBackups(ctx, &metav1.ListBackupsRequest{
		Volume: v.Field("volume"), Repository: v.Field("repository"), Scan: scan, After: v.Field("after"), NewestFirst: true, Limit: rowsMax,
	})
	v.Warnings = append(v.Warnings, r.GetWarnings()...)
	return data{"Backups": r.GetBackups(), "Next": r.GetNext()}, err
}

func backupsPage(ctx context.Context, v *visit) (data, error) {
	repositories, err := v.repositories(ctx)
	if err != nil {
		return nil, err
	}
	workers, err := v.admin.ListWorkers(ctx, &metav1.ListWorkersRequest{})
	if err != nil {
		return nil, err
	}
	active, ended, err := v.jobs(ctx)
	if err != nil {
		return nil, err
	}
	orphans, err := v.admin.ListOrphanedBackups(ctx, &metav1.ListOrphanedBackupsRequest{})
	if err != nil && status.Code(err) != codes.Unimplemented { // during an upgrade, the metaserver may be older
		return nil, err
	}
	out, err := v.backups(ctx, false)
	largest := slices.SortedStableFunc(slices.Values(orphans.GetOrphans()), func(a, b *metav1.OrphanedBackups) int {
		return cmp.Compare(b.GetStoredBytes(), a.GetStoredBytes())
	})
	out["Orphans"], out["MoreOrphans"] = largest[:min(len(largest), rowsMax)], max(len(largest)-rowsMax, 0)
	out["Repositories"], out["Workers"] = repositories, workers.GetWorkers()
	out["Jobs"] = slices.Concat(active[:min(len(active), rowsMax)], ended[:min(len(ended), endedJobsShown)])
	return out, err
}

// scanPage lists the backups of all clusters. It is not refreshed, because it reads the repositories.
func scanPage(ctx context.Context, v *visit) (data, error) { return v.backups(ctx, true) }

// backupAddress returns the URL of a backup's page.
func backupAddress(b *metav1.VolumeBackup) string {
	return address("/backup", "id", b.GetRef().GetId(), "repository", b.GetRepository(), "cluster", b.GetRef().GetCluster())
}

func (v *visit) backupSelector() *metav1.BackupSelector {
	return &metav1.BackupSelector{Repository: v.Field("repository"), Id: v.Field("id"), Volume: v.Field("volume"), Cluster: v.Field("cluster")}
}

// backup returns the selected volumes of a backup. Without an error, there is at least one.
func (v *visit) backup(ctx context.Context) ([]*metav1.VolumeBackup, error) {
	r, err := v.admin.ShowBackup(ctx, &metav1.ShowBackupRequest{Backup: v.backupSelector()})
	if err == nil && len(r.GetBackups()) == 0 {
		err = status.Error(codes.NotFound, "backup not found")
	}
	return r.GetBackups(), err
}

func backupPage(ctx context.Context, v *visit) (data, error) {
	all, err := v.backup(ctx)
	if err != nil {
		return nil, err
	}
	names := v.r.PostForm["to"]
	if len(names) != len(all) {
		names = nil
		for _, b := range all {
			names = append(names, b.GetVolume()+"-restored")
		}
	}
	return data{"Backup": all[0], "Volumes": all, "Names": names}, nil
}

// backUp backs up a volume and, if the form asks for it, the other volumes of its schedule.
func backUp(ctx context.Context, v *visit) (string, error) {
	q := &metav1.CreateBackupRequest{Volumes: append([]string{v.Field("name")}, strings.Fields(v.r.PostForm.Get("with"))...), Repository: v.Field("repository")}
	_, err := v.admin.CreateBackup(ctx, q)
	return v.back("backup"), err
}

func restoreBackup(ctx context.Context, v *visit) (string, error) {
	q := &metav1.RestoreBackupRequest{Backup: v.backupSelector(), Pool: v.Field("pool"), KeepIdentity: v.r.PostForm.Get("keep-identity") != ""}
	q.ZeroLost = v.r.PostForm.Get("zero-lost") != ""
	for _, name := range v.r.PostForm["to"] {
		q.Names = append(q.Names, strings.TrimSpace(name))
	}
	if len(q.GetNames()) == 0 || slices.Contains(q.GetNames(), "") {
		return "", errors.New("enter a name for each new volume")
	}
	if v.r.PostForm.Get("live") != "" {
		if q.GetZeroLost() {
			return "", errors.New("a live restore does not write zeroes by itself: choose that on the page of its fill, if it finds damage")
		}
		r, err := v.admin.RestoreLive(ctx, &metav1.RestoreLiveRequest{Restore: q})
		return v.started(r, "restored-live"), err
	}
	j, err := v.admin.RestoreBackup(ctx, q)
	if v.warnOfSettings(j.GetSettings()) {
		return "", err
	}
	return "/backups?done=restore", err
}

func verifyBackup(ctx context.Context, v *visit) (string, error) {
	_, err := v.admin.VerifyBackup(ctx, &metav1.VerifyBackupRequest{Backup: v.backupSelector(), Data: v.r.PostForm.Get("data") != ""})
	return "/backups?done=verify", err
}

func (v *visit) backupRemoval(ctx context.Context) (*removal, error) {
	all, err := v.backup(ctx)
	if err != nil {
		return nil, err
	}
	b := all[0]
	exact := &metav1.BackupSelector{Repository: b.GetRepository(), Id: b.GetRef().GetId(), Cluster: b.GetRef().GetCluster()}
	return &removal{b, "Delete backup " + exact.GetId(), exact.GetId(), backupAddress(b), func(ctx context.Context) (string, error) {
		_, err := v.admin.DeleteBackup(ctx, &metav1.DeleteBackupRequest{Backup: exact})
		return "/backups?done=backup-deleted", err
	}}, nil
}

// orphansRemoval deletes the orphaned backups of the volume in the field "name", which is naa:HEX.
func (v *visit) orphansRemoval(ctx context.Context, name string) (*removal, error) {
	r, err := v.admin.ListOrphanedBackups(ctx, &metav1.ListOrphanedBackupsRequest{Repository: v.Field("repository"), Volumes: []string{name}})
	if err != nil {
		return nil, err
	}
	if len(r.GetOrphans()) == 0 {
		return nil, status.Error(codes.FailedPrecondition, "this volume was backed up only in a group with others: "+
			"delete each backup on its page, or name all volumes of the group in ashlar backup orphans delete")
	}
	o := r.GetOrphans()[0]
	return &removal{o, "Delete the backups of " + o.GetVolume(), o.GetVolume(), "/backups#orphans", func(ctx context.Context) (string, error) {
		_, err := v.admin.DeleteOrphanedBackups(ctx, &metav1.DeleteOrphanedBackupsRequest{Repository: o.GetRepository(), Families: []string{o.GetFamily()}})
		return "/backups?done=orphans-deleted", err
	}}, nil
}

// lastBackup returns the time of a volume's newest backup in any repository, or 0.
func lastBackup(m *metav1.Volume) (unixMs int64) {
	for _, b := range m.GetBackups() {
		unixMs = max(unixMs, b.GetLastUnixMs())
	}
	return unixMs
}

// backupTrouble returns the most important problem of a volume's backups. Its Word is empty if there is none.
func backupTrouble(m *metav1.Volume) (out badge) {
	for _, b := range m.GetBackups() {
		if b.GetError() != "" {
			return badge{"failing", "warning"}
		}
		if b.GetOverdue() {
			out = badge{"overdue", "warning"}
		}
	}
	return out
}

// gapText explains why no schedule backs up a volume.
func gapText(g *metav1.BackupGap) string {
	return format.Capital(cmp.Or(g.GetCause(), g.GetDetail())) + "."
}
