package cli

import (
	"cmp"
	"context"
	"errors"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// repositoryTimeout allows for a scan of a repository, and for a worker's retries with a server that does not respond.
const repositoryTimeout = 3 * time.Minute

// repositoryOut is a repository in JSON.
type repositoryOut struct {
	Name           string              `json:"name"`
	ID             string              `json:"id"`
	URL            string              `json:"url"`
	Endpoint       string              `json:"endpoint"`
	Region         string              `json:"region"`
	ReadOnly       bool                `json:"read_only"`
	AddedUnixMs    int64               `json:"added_unix_ms"`
	Backups        uint64              `json:"backups"`
	StoredBytes    uint64              `json:"stored_bytes"`
	MetadataUnixMs int64               `json:"metadata_unix_ms"`
	Error          string              `json:"error"`
	Format         uint32              `json:"format"`
	Scrub          *repositoryScrubOut `json:"scrub"`
}

var newRepositoryOut = converter[*metav1.Repository, repositoryOut]()

func (o repositoryOut) location() string {
	if o.Endpoint != "" {
		return o.URL + " on " + o.Endpoint
	}
	return o.URL
}

func repositoryCommand() *cobra.Command {
	return newGroup("repository", "Manage the S3 buckets and directories that store backups",
		repositoryAdd(), repositoryList(), repositoryUpdate(), repositoryUpgrade(), repositoryRemove(), repositoryPrune())
}

func repositoryList() *cobra.Command {
	c := newCommand("list", "List repositories", cobra.NoArgs, func(ctx context.Context, inv *invocation, _ []string) error {
		r, err := inv.Admin.ListRepositories(ctx, &metav1.ListRepositoriesRequest{})
		if err != nil {
			return err
		}
		out := collect(r.GetRepositories(), newRepositoryOut)
		return inv.Print(out, func(w io.Writer) {
			writeRow(w, "NAME", "LOCATION", "FORMAT", "READ-ONLY", "BACKUPS", "SIZE", "METADATA", "SCRUB", "ERROR")
			for i, o := range out {
				m := r.GetRepositories()[i]
				writeRow(w, o.Name, o.location(), o.Format, format.YesNo(o.ReadOnly), o.Backups, format.Size(o.StoredBytes), format.Age(o.MetadataUnixMs),
					format.OrDash(adminapi.RepositoryScrub(m)), format.OrDash(cmp.Or(o.Error, m.GetScrub().GetError())))
			}
		})
	})
	c.Long = c.Short + `.

FORMAT is as this cluster last found it; see ashlar repository upgrade --help.
BACKUPS counts this cluster's backups of single volumes. SIZE is their space,
with what remains of deleted ones. METADATA is when the repository last received
the cluster's metadata, and ERROR why the last access failed. SCRUB is how much
of the data the current pass of the scrub has read.`
	return c
}

func repositoryUpdate() *cobra.Command {
	a := &accessFlags{}
	readOnly := false
	force := false
	claim := false
	var scrub scrubFlags
	c := newCommand("update REPOSITORY", "Change the credentials or the address of a repository", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) (err error) {
			q := &metav1.UpdateRepositoryRequest{Name: args[0], Force: force, Claim: claim}
			if q.Access, err = a.settings(ctx); err != nil {
				return err
			}
			if a.c.Flag("key-file").Changed {
				if err := a.setKey(ctx, q.GetAccess()); err != nil {
					return err
				}
			}
			scrub.fill(a.c, q)
			if a.c.Flag("read-only").Changed {
				q.ReadOnly = &readOnly
			} else if proto.Size(q.GetAccess()) == 0 && q.ScrubDays == nil && !q.GetAcceptDamage() && !claim {
				return errors.New("nothing to change: specify --credentials-file, --url, --endpoint, --read-only or another flag from --help")
			}
			r, err := inv.Admin.UpdateRepository(ctx, q)
			if err != nil {
				return err
			}
			inv.noteWarnings(r.GetWarnings())
			o := newRepositoryOut(r)
			if named := a.inFile.Endpoint; a.endpoint == "" && named != "" && named != strings.TrimRight(o.Endpoint, "/") {
				inv.Err.Note("The credentials file names another endpoint, %s. Only --endpoint changes that of a repository.", named)
			}
			return inv.Print(o, func(w io.Writer) { writeRow(w, "repository "+o.Name+" updated; it is at "+o.location()) })
		})
	c.Long = c.Short + `.

Only the specified settings change, and environment variables are ignored. A
worker first checks that the new settings lead to the same repository, and that
a new --url or --endpoint has all backups that the cluster lists. The encryption
key cannot be changed; --key-file gives it back to a cluster that has lost its
secrets.

Of a cluster and its copies, only one writes to a repository. --claim makes it
this one, and stops the others at their next write. Never use it in a rehearsal.`
	c.Example = "  ashlar repository update offsite --credentials-file s3.env\n  ashlar repository update offsite --read-only=false"
	a.add(c)
	c.Flags().StringVar(&a.url, "url", "", "new `LOCATION` of a repository that was moved: s3://BUCKET/PREFIX or a directory")
	c.Flags().BoolVar(&readOnly, "read-only", false, "never write to the repository; --read-only=false allows it again")
	c.Flags().BoolVar(&force, "force", false, "accept a new directory on the system disk of a machine")
	c.Flags().BoolVar(&claim, "claim", false, "take the repository over from a copy of this cluster, or from its former machines")
	scrub.add(c)
	setDefaultTimeout(c, repositoryTimeout)
	return c
}

func repositoryRemove() *cobra.Command {
	c := newCommand("remove REPOSITORY", "Remove a repository from the cluster, and keep its backups", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			r, err := callWithTimeout(ctx, inv, inv.Admin.ListRepositories, &metav1.ListRepositoriesRequest{})
			if err != nil {
				return err
			}
			for _, known := range r.GetRepositories() {
				if known.GetName() != args[0] {
					continue
				}
				if err := inv.confirm(harm{Effects: []string{adminapi.RepositoryRemovalEffect(known)}, Answer: args[0]}); err != nil {
					return err
				}
			}
			if _, err := callWithTimeout(ctx, inv, inv.Admin.RemoveRepository, &metav1.RemoveRepositoryRequest{Name: args[0]}); err != nil {
				return err
			}
			return inv.printRemoved("repository", args[0])
		})
	c.Long = c.Short + `.

Nothing is deleted from the bucket or directory, but the cluster forgets the
credentials and the encryption key. Adding the repository again takes its key
file, or the recovery key of a cluster that has written to it.
No job, schedule or standby may be using it.

The command asks for confirmation. Without a terminal, it needs --yes.`
	c.Example = "  ashlar repository remove offsite"
	addYesFlag(c)
	markLongRunning(c)
	return c
}

func repositoryPrune() *cobra.Command {
	wait := false
	c := newCommand("prune [REPOSITORY]", "Delete the objects that no backup needs", cobra.MaximumNArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			j, err := callWithTimeout(ctx, inv, inv.Admin.PruneRepository, &metav1.PruneRepositoryRequest{Name: firstArg(args)})
			if err != nil {
				return inv.explainUnstarted(err)
			}
			return inv.followJob(ctx, j, wait)
		})
	c.Long = c.Short + `.

The cluster prunes by itself after it deletes a backup. Run this command if that
has failed, for example because the credentials did not allow deletion. It never
deletes a backup, or anything that another cluster has written.`
	c.Example = "  ashlar repository prune offsite --wait"
	addWaitFlag(c, &wait)
	return c
}
