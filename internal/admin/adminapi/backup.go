package adminapi

import (
	"context"
	"fmt"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// LatestBackup stands for the id of a volume's newest backup.
const LatestBackup = "latest"

// ParseBackupName parses ID, VOLUME@ID or VOLUME@latest.
func ParseBackupName(name string) (volume, id string, err error) {
	volume, id, qualified := strings.Cut(name, "@")
	if !qualified {
		volume = ""
		id = name
	}
	switch {
	case qualified && strings.Contains(volume, ","):
		return "", "", fmt.Errorf("%q names several volumes: specify one, or only the backup's id for all its volumes", name)
	case qualified && volume != "" && id == LatestBackup, IsBackupID(id) && qualified == (volume != ""):
		return volume, id, nil
	case !qualified && id != LatestBackup:
		return "", "", fmt.Errorf("%q is not the id of a backup (see ashlar backup list). For the newest backup of a volume, use %s@latest", name, name)
	}
	return "", "", fmt.Errorf("%q is not a backup: expected ID, VOLUME@ID or VOLUME@latest, with an id from ashlar backup list", name)
}

// IsBackupID reports whether text has the form of a backup's id, which starts with a date.
func IsBackupID(text string) bool {
	date, rest, _ := strings.Cut(text, "-")
	return len(date) == len("20060102") && strings.Trim(date, "0123456789") == "" && rest != "" && !strings.Contains(rest, "@")
}

// backupsMax bounds the length of a complete list of backups.
const backupsMax = 1 << 20

// AllBackups reads all pages of a list of backups. list makes one call.
func AllBackups(ctx context.Context, q *metav1.ListBackupsRequest,
	list func(context.Context, *metav1.ListBackupsRequest) (*metav1.ListBackupsReply, error),
) (*metav1.ListBackupsReply, error) {
	all := &metav1.ListBackupsReply{}
	seen := map[string]bool{}
	for after := ""; ; {
		r, err := list(ctx, &metav1.ListBackupsRequest{
			Repository: q.GetRepository(), Volume: q.GetVolume(), Scan: q.GetScan(), AsOfUnixMs: q.GetAsOfUnixMs(), After: after,
		})
		if err != nil {
			return nil, err
		}
		all.Notes = append(all.Notes, r.GetNotes()...)
		all.Backups = append(all.Backups, r.GetBackups()...)
		for _, w := range r.GetWarnings() {
			if !seen[w] {
				all.Warnings = append(all.Warnings, w)
				seen[w] = true
			}
		}
		switch {
		case r.GetNext() == "":
			return all, nil
		case r.GetNext() == after || len(all.Backups) > backupsMax:
			return nil, fmt.Errorf("the list has not ended after %d backups: select one repository or volume", len(all.Backups))
		}
		after = r.GetNext()
	}
}

// JobEnded reports whether a job is done, has failed or was canceled.
func JobEnded(j *metav1.Job) bool {
	return j.GetState() == apistate.JobDone || j.GetState() == apistate.JobFailed || j.GetState() == apistate.JobCanceled
}

// JobProgress describes how far a job has come, such as "1GiB of 4GiB (25 %)". It is empty if that is not known.
func JobProgress(j *metav1.Job) string {
	switch {
	case j.GetKind() == "prune":
		return fmt.Sprintf("%s deleted, %s freed", format.Counted(j.GetDeletedObjects(), "object"), format.SizeWithUnit(j.GetDeletedBytes()))
	case j.GetTotal() == 0:
		return ""
	}
	done := min(j.GetDone(), j.GetTotal())
	return fmt.Sprintf("%s of %s (%d %%)", format.Size(done), format.Size(j.GetTotal()), int(100*float64(done)/float64(j.GetTotal())))
}

// JobLoss describes the data that a restore could not read. It is empty if there is none.
func JobLoss(j *metav1.Job) string {
	total := uint64(0)
	for _, l := range j.GetLost() {
		total += l.GetBytes()
	}
	if total == 0 {
		return ""
	}
	return format.SizeWithUnit(total) + " lost in a damaged backup"
}

// RepositoryScrub describes how far the scrub of a repository is. It is empty for a cluster that has no scrub.
func RepositoryScrub(r *metav1.Repository) string {
	s := r.GetScrub()
	switch {
	case s == nil:
		return ""
	case s.GetDays() == 0:
		return "off"
	case s.GetError() != "":
		return fmt.Sprintf("failing at %d %%", s.GetPercent())
	}
	return fmt.Sprintf("%d %% (every %d d)", s.GetPercent(), s.GetDays())
}

// BackupCheck describes the last verification of a backup.
func BackupCheck(b *metav1.VolumeBackup) string {
	if b.GetDamage() != "" {
		return "damaged"
	}
	return format.Age(b.GetVerifiedUnixMs())
}

// StandbyBehind reports whether a standby knows of a backup that it has yet to apply. The ids have no order if it has followed
// another cluster before.
func StandbyBehind(s *metav1.Standby) bool {
	return s.GetNewest() != "" && s.GetNewest() != s.GetApplied()
}
