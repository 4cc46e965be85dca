package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/backup/backuporder"
	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/backup/repository"
	"github.com/ashlar-storage/ashlar/internal/backup/worker"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// openDirectly opens a repository for reading, even if it has lost its ashlar.json.
func openDirectly(ctx context.Context, inv *invocation, b bucket.Bucket, key repository.Key) (*repository.Repository, error) {
	r, err := repository.Open(ctx, b, repository.Options{Key: key, Pool: repository.NewPool(repository.MemoryDefault), WithoutConfig: true})
	if err != nil {
		return nil, err
	}
	inv.noteWarnings(r.Warnings())
	return r, nil
}

func (inv *invocation) noteWarnings(warnings []string) {
	for _, warning := range warnings {
		inv.Err.Note("Warning: %s", warning)
	}
}

// repositoryQuery selects backups. Empty fields select all.
type repositoryQuery struct {
	// cluster is the start of a cluster's id.
	cluster, volume, id string
	deleted             bool
}

// scanned is the result of a repositoryQuery. The backups are sorted by id.
type scanned struct {
	// whole has the matching backups, except for those whose group lacks a volume, which are in partial.
	whole, partial []repository.Backup
	// otherNames has the backups that match except for the name of their volume.
	otherNames []repository.Backup
	warnings   []string
}

func (q repositoryQuery) scan(ctx context.Context, r *repository.Repository) (scanned, error) {
	found, err := r.Scan(ctx, repository.ScanSpec{ID: q.id, Deleted: q.deleted})
	exists := map[repository.Ref]bool{}
	for _, b := range found.Backups {
		exists[b.Ref] = true
	}
	out := scanned{warnings: found.Warnings}
	for _, b := range found.Backups {
		switch {
		case !strings.HasPrefix(b.Cluster, strings.ToLower(q.cluster)):
		case q.volume != "" && b.Volume != q.volume:
			out.otherNames = append(out.otherNames, b)
		case slices.ContainsFunc(b.Group, func(m repository.Member) bool {
			return !exists[repository.Ref{Cluster: b.Cluster, Family: m.Family, ID: b.ID}]
		}):
			out.partial = append(out.partial, b)
		default:
			out.whole = append(out.whole, b)
		}
	}
	return out, err
}

// checkOneCluster returns an error if several clusters have matching backups, or backups of the same volumes under another name.
func (s *scanned) checkOneCluster() error {
	matching := slices.Concat(s.whole, s.partial)
	if len(matching) == 0 {
		return nil
	}
	families := map[string]bool{}
	for _, b := range matching {
		families[b.Family] = true
	}
	var all []backuporder.Backup
	for _, b := range slices.Concat(matching, s.otherNames) {
		if families[b.Family] {
			all = append(all, backuporder.Backup{Cluster: b.Cluster, ID: b.ID, Volume: b.Volume, OriginCluster: b.Origin.Cluster, OriginID: b.Origin.ID})
		}
	}
	return backuporder.CheckOneCluster(all, matching[0].Volume, "")
}

// findDirectly returns the volumes of the backup that the argument BACKUP names.
func findDirectly(ctx context.Context, inv *invocation, r *repository.Repository, name string, q repositoryQuery) (_ []repository.Backup, err error) {
	if q.volume, q.id, err = adminapi.ParseBackupName(name); err != nil {
		return nil, err
	}
	latest := q.id == adminapi.LatestBackup
	if latest {
		q.id = ""
	}
	found, err := q.scan(ctx, r)
	if err != nil {
		return nil, err
	}
	inv.noteWarnings(found.warnings)
	if err := found.checkOneCluster(); err != nil {
		return nil, err
	}
	all := found.whole
	if !latest && len(found.partial) > 0 {
		inv.Err.Note("Warning: backup %s is incomplete: some volumes of its group are missing.", q.id)
		all = append(all, found.partial...)
	}
	switch {
	case len(all) == 0:
		return nil, q.notFound(ctx, r, name, found.partial)
	case latest:
		return []repository.Backup{backuporder.Latest(all, backupAge)}, nil
	}
	return all, nil
}

func backupAge(b repository.Backup) backuporder.Age {
	return backuporder.Age{ID: b.ID, Sequence: b.Sequence, MaybeOlder: b.MaybeOlder, Scheduled: b.Scheduled, TakenUnixMs: b.Taken.UnixMilli()}
}

func (q repositoryQuery) notFound(ctx context.Context, r *repository.Repository, name string, partial []repository.Backup) error {
	if len(partial) > 0 {
		return fmt.Errorf("all backups of %s lack other volumes of their group: to use the newest anyway, specify %s@%s",
			q.volume, q.volume, backuporder.Latest(partial, backupAge).ID)
	}
	if !q.deleted {
		q.deleted = true
		if found, err := q.scan(ctx, r); err == nil && len(found.whole)+len(found.partial) > 0 {
			return fmt.Errorf("backup %s has been deleted, but its objects may still exist: try ashlar backup extract with --deleted", name)
		}
	}
	return fmt.Errorf("the repository has no backup %s: see ashlar backup list with the same --repository-url", name)
}

// listWithoutCluster adds --repository-url to backup list.
func listWithoutCluster(c *cobra.Command) *cobra.Command {
	deleted := false
	inCluster := c.RunE
	c.Flags().BoolVar(&deleted, "deleted", false, "with --repository-url, list the deleted backups whose manifests remain")
	c.RunE = func(c *cobra.Command, args []string) error {
		if deleted {
			return errors.New("--deleted requires --repository-url")
		}
		return inCluster(c, args)
	}
	c.Long += "\n\nWith --repository-url and --key-file, the command reads the repository itself\nand needs no cluster."
	c.Example += "\n  ashlar backup list --repository-url /mnt/backups --key-file offsite.key"
	return withoutCluster(c, func(ctx context.Context, inv *invocation, c *cobra.Command, b bucket.Bucket, key repository.Key, args []string) error {
		r, err := openAsOf(ctx, inv, b, key, asOfFlag(c))
		if err != nil {
			return err
		}
		found, err := repositoryQuery{volume: firstArg(args), deleted: deleted}.scan(ctx, r)
		if err != nil {
			return err
		}
		if n := len(found.partial); n > 0 {
			defer inv.Err.Note("Backups whose group is incomplete are not listed (%d). The newest is %s@%s.", n, found.partial[n-1].Volume, found.partial[n-1].ID)
		}
		var messages []*metav1.VolumeBackup
		for _, backup := range found.whole {
			messages = append(messages, worker.BackupMessage(&backup))
		}
		return inv.printBackups(messages, found.warnings)
	})
}

// directVerifyOut is the result of verifying one volume without a cluster, in JSON.
type directVerifyOut struct {
	ID        string   `json:"id"`
	Volume    string   `json:"volume"`
	ClusterID string   `json:"cluster_id"`
	Data      bool     `json:"data"`
	Damage    []string `json:"damage"`
}

// verifyWithoutCluster adds --repository-url to backup verify.
func verifyWithoutCluster(c *cobra.Command) *cobra.Command {
	c.Long += "\n\nWith --repository-url and --key-file, the command reads the repository itself,\nneeds no cluster, and always waits."
	c.Example += "\n  ashlar backup verify db@latest --data --repository-url /mnt/backups --key-file offsite.key"
	return withoutCluster(c, func(ctx context.Context, inv *invocation, c *cobra.Command, b bucket.Bucket, key repository.Key, args []string) error {
		data, err := c.Flags().GetBool("data")
		if err != nil {
			return err
		}
		r, err := openDirectly(ctx, inv, b, key)
		if err != nil {
			return err
		}
		all, err := findDirectly(ctx, inv, r, args[0], repositoryQuery{cluster: c.Flag("cluster").Value.String()})
		if err != nil {
			return err
		}
		var out []directVerifyOut
		var damage []string
		for _, backup := range all {
			found, err := verifyDirectly(ctx, inv, r, backup, data)
			if err != nil {
				return err
			}
			out = append(out, directVerifyOut{backup.ID, backup.Volume, backup.Cluster, data, found})
			damage = append(damage, found...)
		}
		err = inv.Print(out, func(w io.Writer) {
			writeRow(w, "ID", "VOLUME", "DATA READ", "DAMAGED")
			for _, o := range out {
				writeRow(w, o.ID, o.Volume, format.YesNo(o.Data), format.YesNo(len(o.Damage) > 0))
			}
		})
		switch {
		case err != nil:
			return err
		case len(damage) > 0:
			return errors.New("the backup is damaged; ashlar backup extract --zero-lost rescues the rest:\n  " + strings.Join(damage, "\n  "))
		case !strings.Contains(args[0], "@") && len(all) < len(all[0].Group):
			return fmt.Errorf("backup %s has only %d of its %d volumes", args[0], len(all), len(all[0].Group))
		case !data:
			inv.Err.Note("The data itself was not read. To check it too, add --data.")
		}
		return nil
	})
}

// verifyDirectly returns the damage of a backup, with one entry for each damaged slice.
func verifyDirectly(ctx context.Context, inv *invocation, r *repository.Repository, b repository.Backup, data bool) ([]string, error) {
	spec := repository.VerifySpec{Backup: b.Ref, Data: data}
	damage := []string{}
	var p repository.Progress
	err := showProgress(ctx, inv, &p, b.DataBytes, func(ctx context.Context) error {
		plan, err := r.PlanVerify(ctx, spec)
		for _, slice := range plan.Slices {
			if err := r.VerifySlice(ctx, spec, slice.Slice, &p); errors.Is(err, repository.ErrDamaged) {
				damage = append(damage, err.Error())
			} else if err != nil {
				return err
			}
		}
		return err
	})
	return damage, err
}

// showProgress runs f, and prints its progress meanwhile.
func showProgress(ctx context.Context, inv *invocation, p *repository.Progress, total int64, f func(context.Context) error) error {
	done := make(chan error, 1)
	began := time.Now()
	ticker := time.NewTicker(progressEvery)
	defer ticker.Stop()
	go func() { done <- f(ctx) }()
	for {
		select {
		case err := <-done:
			return err
		case now := <-ticker.C:
			at := p.Done.Load()
			inv.Err.Note("%s of %s (%.0f %%), downloading %s/s", format.Size(uint64(at)), format.Size(uint64(total)), 100*float64(at)/float64(max(total, 1)),
				format.Size(uint64(float64(p.Transferred.Load())/now.Sub(began).Seconds())))
		}
	}
}
