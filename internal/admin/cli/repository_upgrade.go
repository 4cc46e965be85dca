package cli

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/repository"
)

const repositoryUpgradeHelp = `Mark a repository as having the newest format.

New backups have that format in every repository, and all backups stay
restorable, so nothing depends on this command. It converts no data.`

func repositoryUpgrade() *cobra.Command {
	c := newCommand("upgrade REPOSITORY", "Mark a repository as having the newest format", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			r, err := inv.Admin.UpdateRepository(ctx, &metav1.UpdateRepositoryRequest{Name: args[0], Format: repository.FormatNewest})
			if err != nil {
				return err
			}
			o := newRepositoryOut(r)
			return inv.Print(o, func(w io.Writer) { writeRow(w, fmt.Sprintf("repository %s has format %d", o.Name, o.Format)) })
		})
	addYesFlag(c)
	c.Long = repositoryUpgradeHelp
	c.Example = "  ashlar repository upgrade offsite"
	setDefaultTimeout(c, repositoryTimeout)
	return c
}
