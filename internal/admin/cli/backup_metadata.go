package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ashlar-storage/ashlar/internal/backup/repository"
	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
)

// metadataOut is an extracted metadata backup in JSON.
type metadataOut struct {
	File      string `json:"file"`
	SizeBytes int    `json:"size_bytes"`
	ClusterID string `json:"cluster_id"`
	// ID has the form of a backup id, and so starts with the time in UTC.
	ID string `json:"id"`
}

func backupExtractMetadata() *cobra.Command {
	a := &accessFlags{}
	cluster := ""
	var asOf int64
	c := newLocalCommand("extract-metadata FILE", "Copy the newest metadata backup from a repository, without a cluster", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			if a.url == "" {
				return errors.New("specify the repository with --repository-url and --key-file; a running cluster writes the file with ashlar metadata backup")
			}
			d, err := inv.readMetadata(ctx, a, strings.ToLower(cluster), asOf)
			if err != nil {
				return err
			}
			if err := writeNewFile(args[0], d.Content); err != nil {
				return err
			}
			return inv.Print(metadataOut{args[0], len(d.Content), d.Cluster, d.ID}, func(w io.Writer) {
				writeRow(w, fmt.Sprintf("metadata %s of cluster %s written to %s", d.ID, d.Cluster, args[0]))
			})
		})
	c.Long = c.Short + `.

Each writable repository regularly receives the file of "ashlar metadata backup".
Give it to "ashlar recover" if etcd has lost the metadata, and no disk
has a newer copy in DIR/records. If the whole cluster is lost, you do not need
it: use "ashlar cluster recover". FILE must not exist.

` + credentialsHelp
	c.Example = "  ashlar backup extract-metadata records.gz --repository-url /mnt/backups --key-file offsite.key"
	a.add(c)
	a.addURL(c)
	c.Flags().StringVar(&cluster, "cluster", "", "`ID` of the cluster, or its first digits, if the repository has several")
	addAsOfFlag(c, &asOf)
	setDefaultTimeout(c, backupWait)
	return c
}

// readMetadata returns the newest metadata backup of the cluster whose id starts with prefix.
func (inv *invocation) readMetadata(ctx context.Context, a *accessFlags, prefix string, asOf int64) (*repository.Document, error) {
	b, key, err := a.open(ctx)
	if err != nil {
		return nil, err
	}
	r, err := openAsOf(ctx, inv, b, key, asOf)
	if err != nil {
		return nil, err
	}
	all, warnings, err := r.Documents(ctx, "", "metadata")
	if err != nil {
		return nil, err
	}
	for _, text := range warnings {
		inv.Err.Note("%s", text)
	}
	list := strings.Join(collect(all, func(d repository.Document) string { return d.Cluster + " (" + d.ID + ")" }), ", ")
	all = slices.DeleteFunc(all, func(d repository.Document) bool { return !strings.HasPrefix(d.Cluster, prefix) })
	switch {
	case list == "":
		return nil, errors.New("the repository has no metadata backup: look for a copy in DIR/records of a chunkserver")
	case len(all) != 1:
		return nil, fmt.Errorf("select a cluster with --cluster ID: the repository has the metadata of %s", list)
	}
	return &all[0], nil
}

// writeNewFile creates a file that only its owner can read.
func writeNewFile(name string, content []byte) error {
	err := atomicfile.Create(name, content)
	if errors.Is(err, os.ErrExist) {
		return fmt.Errorf("%s already exists: choose another name", name)
	}
	return err
}
