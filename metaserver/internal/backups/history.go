package backups

import (
	"context"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/backuporder"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
)

// HistoryOf returns where a backup comes from.
func HistoryOf(m *metav1.VolumeBackup) backuporder.Backup {
	return backuporder.Backup{
		Cluster: m.GetRef().GetCluster(), ID: m.GetRef().GetId(), Volume: m.GetVolume(),
		OriginCluster: m.GetOrigin().GetCluster(), OriginID: m.GetOrigin().GetId(),
	}
}

// CheckOneCluster is backuporder.CheckOneCluster for messages.
func CheckOneCluster(all []*metav1.VolumeBackup, subject, own string) error {
	var histories []backuporder.Backup
	for _, m := range all {
		histories = append(histories, HistoryOf(m))
	}
	if err := backuporder.CheckOneCluster(histories, subject, own); err != nil {
		choose := action.BackupCluster.Say(backuporder.ChooseCluster)
		return &apierr.Error{Kind: apierr.Precondition, Text: err.Error(), Advice: []action.Advice{choose}}
	}
	return nil
}

// checkOneHistory returns an error unless the cluster of a backup is the only selected one that has backups of its volume,
// under any name. Only the repositories know that.
func (b *Backups) checkOneHistory(ctx context.Context, repositories []*jobs.Repository, sel *metav1.BackupSelector, m *metav1.VolumeBackup) error {
	if sel.GetCluster() == m.GetRef().GetCluster() {
		return nil
	}
	outcomes := b.awaitScans(ctx, repositories, func(repository string) (*scan, error) {
		result, err := b.ask(ctx, repository, &metav1.ScanWork{Families: []string{m.GetRef().GetFamily()}, Newest: 1})
		return &scan{foreign: group(result.GetBackups())}, err
	})
	if ctx.Err() != nil {
		return ctx.Err()
	}
	heads := []*metav1.VolumeBackup{m}
	for i, o := range outcomes {
		if o.err != nil {
			return apierr.New(apierr.Precondition, "cannot check whether another cluster has backups of %s in repository %q: %v. "+
				"To use backup %s regardless, add --cluster %s", sel.GetVolume(), repositories[i].Name, o.err, m.GetRef().GetId(), m.GetRef().GetCluster())
		}
		for _, g := range o.s.foreign {
			if strings.HasPrefix(g[0].GetRef().GetCluster(), sel.GetCluster()) {
				heads = append(heads, g...)
			}
		}
	}
	return CheckOneCluster(heads, sel.GetVolume(), b.cluster)
}
