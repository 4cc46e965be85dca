package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// orphanOut is a deleted volume with its backups in one repository, in JSON.
type orphanOut struct {
	Volume     string `json:"volume"`
	NAA        string `json:"naa"`
	Repository string `json:"repository"`
	// DeletedUnixMs is 0 if it is unknown.
	DeletedUnixMs int64  `json:"deleted_unix_ms"`
	Backups       uint32 `json:"backups"`
	LastUnixMs    int64  `json:"last_unix_ms"`
	StoredBytes   uint64 `json:"stored_bytes"`
}

func newOrphanOut(m *metav1.OrphanedBackups) orphanOut {
	return orphanOut{m.GetVolume(), m.GetFamily(), m.GetRepository(), m.GetDeletedUnixMs(), m.GetBackups(), m.GetLastUnixMs(), m.GetStoredBytes()}
}

// deletedOrphansOut is the result of deleting orphaned backups, in JSON.
type deletedOrphansOut struct {
	Deleted []orphanOut `json:"deleted"`
	// Jobs has the prune of each repository.
	Jobs []jobOut `json:"jobs"`
}

const orphanNameHelp = `ORPHAN is the last name of a deleted volume, or naa:HEX. A name selects all
deleted volumes that had it, and never one that exists.`

func backupOrphans() *cobra.Command {
	c := newGroup("orphans", "List and delete the backups of deleted volumes", backupOrphansList(), backupOrphansDelete())
	c.Long = c.Short + `.

A backup is orphaned when this cluster has deleted all its volumes, and none is
in the trash any more. No schedule deletes it.`
	return c
}

// orphanSelection holds the flags that select orphaned backups.
type orphanSelection struct{ repository, olderThan string }

func (s *orphanSelection) addFlags(c *cobra.Command) {
	c.Flags().StringVar(&s.repository, "repository", "", "only the backups in the repository `NAME`")
	c.Flags().StringVar(&s.olderThan, "older-than", "", "only the volumes that were deleted at least `DURATION` ago, such as 30d")
}

// list returns the backups that the flags and the arguments select.
func (s *orphanSelection) list(ctx context.Context, inv *invocation, args []string) (_ []*metav1.OrphanedBackups, err error) {
	// An empty variable in a script must not widen the selection.
	if inv.command.Flags().Changed("repository") && s.repository == "" {
		return nil, errors.New("--repository is empty: specify a value or omit the flag")
	}
	q := &metav1.ListOrphanedBackupsRequest{Repository: s.repository}
	if len(args) > 0 {
		if q.Volumes, err = parseVolumes(args[0]); err != nil {
			return nil, err
		}
	}
	if inv.command.Flags().Changed("older-than") {
		age, err := parseDurationFlag("older-than", s.olderThan)
		if err != nil {
			return nil, err
		}
		q.OlderThanSeconds = uint64(age / time.Second)
	}
	r, err := callWithTimeout(ctx, inv, inv.Admin.ListOrphanedBackups, q)
	return r.GetOrphans(), err
}

func backupOrphansList() *cobra.Command {
	var s orphanSelection
	c := newCommand("list [ORPHAN[,ORPHAN...]]", "List the deleted volumes that have backups", cobra.MaximumNArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			found, err := s.list(ctx, inv, args)
			if err != nil {
				return err
			}
			out := orEmpty(collect(found, newOrphanOut))
			return inv.Print(out, func(w io.Writer) {
				writeRow(w, "VOLUME", "REPOSITORY", "DELETED", "BACKUPS", "LAST BACKUP", "SIZE", "NAA")
				for _, o := range out {
					deleted := "unknown"
					if o.DeletedUnixMs != 0 {
						deleted = localMinute(o.DeletedUnixMs)
					}
					writeRow(w, o.Volume, o.Repository, deleted, o.Backups, localMinute(o.LastUnixMs), format.Size(o.StoredBytes), o.NAA)
				}
			})
		})
	c.Long = c.Short + ".\n\n" + orphanNameHelp + `

The list has what "ashlar backup orphans delete" would delete with the same
arguments. SIZE is the space in the repository.`
	c.Example = "  ashlar backup orphans list\n  ashlar backup orphans list --older-than 30d"
	s.addFlags(c)
	return c
}

func backupOrphansDelete() *cobra.Command {
	var s orphanSelection
	all, wait := false, false
	c := newCommand("delete [ORPHAN[,ORPHAN...]]", "Permanently delete the backups of deleted volumes", cobra.MaximumNArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			switch narrowed := len(args) > 0 || inv.command.Flags().Changed("older-than"); {
			case all && narrowed:
				return errors.New("--all cannot be combined with names or --older-than")
			case !all && !narrowed:
				return errors.New("select the deleted volumes by name, with --older-than or with --all: see ashlar backup orphans list")
			}
			found, err := s.list(ctx, inv, args)
			if err != nil {
				return err
			}
			if len(found) > 0 {
				effect := fmt.Sprintf("this permanently deletes the backups of %s, including the last ones. That data cannot be restored afterwards.",
					apistate.OrphansText(found))
				if err := inv.confirm(harm{Effects: []string{effect}, Answer: "delete"}); err != nil {
					return err
				}
			} else if len(args) > 0 && s.olderThan == "" {
				return errors.New("these volumes were backed up only in groups with others: name all volumes of the group (see ashlar backup list)")
			}
			return inv.deleteOrphans(ctx, found, wait)
		})
	c.Long = c.Short + ".\n\n" + orphanNameHelp + `

This also deletes the last backup of each volume, and the manual ones. A backup
of a group stays unless all its volumes are selected. To let orphaned backups
expire, run the command regularly with --older-than.

The command asks for confirmation. Without a terminal, it needs --yes.`
	c.Example = "  ashlar backup orphans delete db-test\n  ashlar backup orphans delete --older-than 30d --yes"
	s.addFlags(c)
	c.Flags().BoolVar(&all, "all", false, "select all deleted volumes")
	addYesFlag(c)
	addWaitFlag(c, &wait)
	return c
}

// deleteOrphans deletes listed backups, one repository after the other. It names the volumes by their NAA, so that it deletes
// nothing that has become orphaned since the list.
func (inv *invocation) deleteOrphans(ctx context.Context, found []*metav1.OrphanedBackups, wait bool) (failure error) {
	var started []*metav1.Job
	for _, repository := range slices.Compact(collect(found, (*metav1.OrphanedBackups).GetRepository)) {
		here := slices.DeleteFunc(slices.Clone(found), func(m *metav1.OrphanedBackups) bool { return m.GetRepository() != repository })
		q := &metav1.DeleteOrphanedBackupsRequest{Repository: repository, Families: collect(here, (*metav1.OrphanedBackups).GetFamily)}
		j, err := callWithTimeout(ctx, inv, inv.Admin.DeleteOrphanedBackups, q)
		if err != nil {
			return err
		}
		inv.Err.Note("Deleted the backups of %s from repository %s. A prune frees their space.", apistate.OrphansText(here), repository)
		started = append(started, j)
	}
	for i := 0; wait && i < len(started); i++ {
		j, err := inv.awaitJob(ctx, started[i])
		if err != nil {
			return err
		}
		started[i] = j
		failure = errors.Join(failure, jobFailure(j))
	}

	out := deletedOrphansOut{orEmpty(collect(found, newOrphanOut)), orEmpty(collect(started, newJobOut))}
	return errors.Join(failure, inv.Print(out, func(w io.Writer) {
		if len(started) == 0 {
			writeRow(w, "there are no such backups, so nothing was deleted")
		}
		for _, j := range started {
			if !adminapi.JobEnded(j) {
				writeRow(w, fmt.Sprintf("job %d started: %s", j.GetId(), jobTitle(j)))
			} else if jobFailure(j) == nil {
				writeRow(w, jobResult(j))
			}
		}
	}))
}

func orphanNames(ctx context.Context, a completionClient, _ []string) ([]string, error) {
	r, err := a.ListOrphanedBackups(ctx, &metav1.ListOrphanedBackupsRequest{})
	return slices.Compact(slices.Sorted(slices.Values(collect(r.GetOrphans(), (*metav1.OrphanedBackups).GetVolume)))), err
}
