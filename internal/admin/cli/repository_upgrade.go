package cli

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/backup/repository"
)

const repositoryUpgradeHelp = `Change a repository to format 2, in which backups upload less.

In format 1, a write of 4 KiB makes the next backup upload up to 256 KiB. In
format 2, it uploads only the changed blocks. That matters for databases, and
for a standby. Format 2 also stores its indexes twice. New repositories have it.

Clusters and commands of release 0.3.0 can then no longer use the repository,
not even its older backups, and a standby of that release stops following.
Upgrade every cluster that uses the repository first. The command is refused
while this cluster has an older worker. It cannot be undone.

No data is converted. All backups stay restorable, running jobs continue, and
the next backup is incremental.`

func repositoryUpgrade() *cobra.Command {
	c := newCommand("upgrade REPOSITORY", "Change a repository to format 2, in which backups upload less", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			h, err := repositoryUpgradeHarm(ctx, inv, args[0])
			if err != nil {
				return err
			}
			return inv.afterConsent(ctx, h, func(ctx context.Context) error {
				r, err := adminapi.UpgradeRepository(ctx, inv.Admin, args[0])
				if err != nil {
					return err
				}
				o := newRepositoryOut(r)
				return inv.Print(o, func(w io.Writer) { writeRow(w, fmt.Sprintf("repository %s has format %d", o.Name, o.Format)) })
			})
		})
	addYesFlag(c)
	c.Long = repositoryUpgradeHelp
	c.Example = "  ashlar repository upgrade offsite"
	setDefaultTimeout(c, repositoryTimeout)
	return c
}

func repositoryUpgradeHarm(ctx context.Context, inv *invocation, name string) (harm, error) {
	list, err := inv.Admin.ListRepositories(ctx, &metav1.ListRepositoriesRequest{})
	for _, r := range list.GetRepositories() {
		if r.GetName() == name && r.GetFormat() < repository.FormatNewest && !r.GetReadOnly() {
			return harm{
				Effects: []string{"clusters of release 0.3.0 can no longer use repository " + r.GetName() + " after this, and their standbys stop following. It cannot be undone."},
				Safer:   []string{"Upgrade every cluster that uses the repository first."},
				Answer:  r.GetName(),
			}, nil
		}
	}
	return harm{}, err
}
