package cli

import (
	"context"
	"fmt"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
)

func repositoryNames(ctx context.Context, a completionClient, _ []string) ([]string, error) {
	r, err := a.ListRepositories(ctx, &metav1.ListRepositoriesRequest{})
	return collect(r.GetRepositories(), func(r *metav1.Repository) string { return r.GetName() + "\t" + r.GetUrl() }), err
}

// backupNames returns each backup as ID and VOLUME@ID, and VOLUME@latest for each volume.
func backupNames(ctx context.Context, a completionClient, _ []string) ([]string, error) {
	r, err := adminapi.AllBackups(ctx, nil, func(ctx context.Context, q *metav1.ListBackupsRequest) (*metav1.ListBackupsReply, error) {
		return a.ListBackups(ctx, q)
	})
	var out []string
	for _, b := range r.GetBackups() {
		out = append(out, b.GetRef().GetId(), b.GetVolume()+"@"+b.GetRef().GetId(), b.GetVolume()+"@"+adminapi.LatestBackup)
	}
	slices.Sort(out)
	return slices.Compact(out), err
}

func jobIDs(ctx context.Context, a completionClient, _ []string) ([]string, error) {
	r, err := a.ListJobs(ctx, &metav1.ListJobsRequest{})
	return collect(r.GetJobs(), func(j *metav1.Job) string { return fmt.Sprintf("%d\t%s", j.GetId(), jobTitle(j)) }), err
}
