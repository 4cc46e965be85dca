package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/backup/repository"
)

const repositoryAddHelp = `Add an S3 bucket or a directory as a repository for backups.

LOCATION is s3://BUCKET/PREFIX or a directory. The bucket must exist. A
directory must be at the same path on the machines of the workers, as with an
NFS mount, and not on their system disks. A worker checks the access before the
repository is added.

All backups are encrypted with the repository's key. If the key file does not
exist, a new repository is created and its key is written to that file. The
cluster's recovery key opens the repository too, so keep one of the two outside
the cluster. To add an existing repository, specify either with --key-file.

Unless the repository is read-only, a scrub downloads and checks all data of
this cluster's backups every 30 days, for which a cloud provider may charge.
"ashlar repository update NAME --scrub-days N" changes the period.

` + credentialsHelp + `
AWS_ENDPOINT_URL and AWS_REGION apply if --endpoint and --region are omitted.`

// addedRepositoryOut is the result of adding a repository, in JSON.
type addedRepositoryOut struct {
	repositoryOut
	Created bool `json:"created"`
	// KeyFile is empty if the key was read from stdin. KeyGenerated means that the command has written it.
	KeyFile      string `json:"key_file"`
	KeyGenerated bool   `json:"key_generated"`
}

func repositoryAdd() *cobra.Command {
	q := &metav1.AddRepositoryRequest{}
	a := &accessFlags{}
	c := newCommand("add NAME LOCATION", "Add an S3 bucket or a directory as a repository for backups", cobra.ExactArgs(2),
		func(ctx context.Context, inv *invocation, args []string) (err error) {
			q.Name = args[0]
			a.url = args[1]
			q.Existing = q.GetExisting() || q.GetReadOnly()
			if filepath.Base(q.GetName()) != q.GetName() {
				return errors.New("NAME must not contain a slash, and comes first: ashlar repository add NAME LOCATION")
			}
			if q.Access, err = a.access(ctx); err != nil {
				return err
			}
			out := addedRepositoryOut{}
			a.keyFile = cmp.Or(a.keyFile, q.GetName()+".key")
			if a.keyFile != "-" {
				if out.KeyFile, err = filepath.Abs(a.keyFile); err != nil {
					return err
				}
				_, err := os.Lstat(out.KeyFile)
				out.KeyGenerated = errors.Is(err, fs.ErrNotExist)
			}
			var r *metav1.Repository
			if out.KeyGenerated {
				r, err = inv.createRepository(ctx, q, out.KeyFile)
			} else {
				r, err = inv.addWithKey(ctx, q, a)
			}
			if err != nil {
				return err
			}
			inv.noteWarnings(r.GetWarnings())
			out.repositoryOut = newRepositoryOut(r)
			out.Created = r.GetCreated() || out.KeyGenerated
			err = inv.printAddedRepository(out, r.GetRecoveryKeyOpens())
			inv.noteScrubCost(r)
			return err
		})
	c.Long = repositoryAddHelp
	c.Example = "  ashlar repository add local ./backups\n" +
		"  ashlar repository add offsite s3://backups/ashlar --endpoint https://s3.example.com --credentials-file s3.env\n" +
		"  ashlar repository add offsite /mnt/nfs/ashlar --key-file offsite.key --read-only"
	a.add(c)
	c.Flag("key-file").Usage = "`FILE` with the encryption key or a recovery key, or - for stdin; written for a new repository if it does not exist (default NAME.key)"
	c.Flags().BoolVar(&q.ReadOnly, "read-only", false, "never write to the repository; implies --existing")
	c.Flags().BoolVar(&q.Existing, "existing", false, "fail if the location has no repository, instead of creating one")
	c.Flags().BoolVar(&q.Force, "force", false, "accept a directory on the system disk of a machine")
	setDefaultTimeout(c, repositoryTimeout)
	return c
}

// addWithKey adds a repository with the key in an existing file.
func (inv *invocation) addWithKey(ctx context.Context, q *metav1.AddRepositoryRequest, a *accessFlags) (*metav1.Repository, error) {
	if !a.c.Flag("key-file").Changed {
		inv.Err.Note("Using the key in the existing file %s.", a.keyFile)
	}
	if err := a.setKey(ctx, q.GetAccess()); err != nil {
		return nil, err
	}
	return inv.Admin.AddRepository(ctx, q)
}

// createRepository creates a repository with a new key.
//
// Invariant: the key is durably in its file before the repository is created, and the file is removed only if a worker
// has then found no repository at the location.
func (inv *invocation) createRepository(ctx context.Context, q *metav1.AddRepositoryRequest, keyFile string) (*metav1.Repository, error) {
	url := q.GetAccess().GetUrl()
	if q.GetExisting() {
		return nil, fmt.Errorf("an existing repository needs its key, but %s does not exist: specify it, or the recovery key of its cluster, with --key-file FILE", keyFile)
	}
	if below, err := filepath.Rel(url, keyFile); err == nil && filepath.IsLocal(below) {
		return nil, fmt.Errorf("the key file %s would be inside the repository: choose another place with --key-file FILE", keyFile)
	}
	if err := adminapi.CheckNewRepository(ctx, inv.Admin, q); errors.Is(err, adminapi.ErrKeyNeeded) {
		return nil, fmt.Errorf("%s has a repository already, and its key is needed, but %s does not exist.\n"+
			"Specify the file that was written when the repository was created, or the recovery key of its cluster, with --key-file FILE, or choose another location", url, keyFile)
	} else if err != nil {
		return nil, err
	}
	key := repository.NewKey()
	if err := repository.WriteKeyFile(keyFile, key); err != nil {
		return nil, fmt.Errorf("%w; choose another place with --key-file FILE", err)
	}
	q.Access.Key = key[:]
	r, keyUsed, err := adminapi.CreateRepository(ctx, inv.Admin, q)
	if err != nil && (keyUsed || os.Remove(keyFile) != nil) {
		inv.Err.Note("Keep %s: the repository may have been created with this key. The same command uses it again.", keyFile)
	}
	return r, err
}

func (inv *invocation) printAddedRepository(o addedRepositoryOut, recoverable bool) error {
	err := inv.Print(o, func(w io.Writer) {
		verb := "added"
		if o.Created {
			verb = "created"
		}
		writeRow(w, fmt.Sprintf("repository %s %s at %s", o.Name, verb, o.location()))
	})
	keyFile := cmp.Or(o.KeyFile, "the input of this command")
	switch {
	case o.Created && recoverable:
		inv.Err.Note("\nIts encryption key is in %s. The cluster's recovery key opens it too (ashlar metadata recovery-key FILE).\n"+
			"KEEP ONE OF THEM OUTSIDE THE CLUSTER, such as in a password manager.\n", keyFile)
	case o.Created:
		inv.Err.Note("\nIts encryption key is in %s.\nKEEP A COPY OF THE KEY OUTSIDE THE CLUSTER, such as in a password manager.\n"+
			"If the cluster is lost, no backup can be restored without it.\n", keyFile)
	case !recoverable:
		inv.Err.Note("Keep a copy of its key outside the cluster.")
	}
	if o.Created {
		inv.Err.Note("To back up a volume: ashlar backup create VOLUME --repository %s --wait", o.Name)
	} else {
		inv.Err.Note("To list its backups: ashlar backup list --repository %s --scan", o.Name)
	}
	return err
}
