package setup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/machine/disks"
	"github.com/ashlar-storage/ashlar/metaserver"
)

// copyMax limits the size of a copy of the metadata, in bytes.
const copyMax = 1 << 30

// metadataCopy is an intact metadata backup.
type metadataCopy struct {
	*metaserver.BackupInfo
	file    string
	content []byte
}

func (c *metadataCopy) newerThan(term, revision int64) bool {
	return cmp.Or(cmp.Compare(c.Term, term), cmp.Compare(c.Revision, revision)) > 0
}

// newer returns the newer of two copies. a may be nil.
func newer(a, b *metadataCopy) *metadataCopy {
	if a == nil || b.newerThan(a.Term, a.Revision) {
		return b
	}
	return a
}

// newestOf returns the newest of a copy, which may be nil, and of the intact copies in some files.
func newestOf(newest *metadataCopy, files []string, cluster [16]byte) *metadataCopy {
	for _, file := range files {
		if c, err := readCopy(file, cluster); err == nil {
			newest = newer(newest, c)
		}
	}
	return newest
}

// readCopy reads and verifies a metadata backup of a cluster, or of any if that is zero.
func readCopy(file string, cluster [16]byte) (*metadataCopy, error) {
	f, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	defer f.Close() //nolint:errcheck // only read

	// The file is verified while it is read, so that a disk image or a device is refused at its first bytes.
	var content bytes.Buffer
	info, err := metaserver.ReadBackup(io.TeeReader(io.LimitReader(f, copyMax+1), &content))
	if content.Len() > copyMax {
		return nil, unix.EFBIG
	}
	if err != nil {
		return nil, err
	}
	if info.Cluster != cluster && cluster != [16]byte{} {
		return nil, fmt.Errorf("it is a backup of cluster %x, but the disks are of cluster %x", info.Cluster, cluster)
	}
	return &metadataCopy{info, file, content.Bytes()}, nil
}

// copiesIn returns the files in a directory of automatic backups, which need not exist.
func copiesIn(dir string) (files []string, err error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	for _, e := range entries {
		if e.Type().IsRegular() && filepath.Ext(e.Name()) == ".gz" {
			files = append(files, filepath.Join(dir, e.Name()))
		}
	}
	return files, nil
}

// eachCopy calls use for each intact copy in the directory of a disk, and warns of the others. It reads all of them,
// because a name is no proof of the content.
func (r *run) eachCopy(d disks.Found, dir string, use func(*metadataCopy)) error {
	files, err := copiesIn(filepath.Join(dir, "records"))
	if err != nil {
		return err
	}
	for _, file := range files {
		c, err := readCopy(file, d.Cluster)
		switch {
		case errors.Is(err, metaserver.ErrNewerBackup):
			return err
		case err != nil:
			r.warn(fmt.Sprintf("skipping records/%s on %s: %v", filepath.Base(file), d.Path, err))
		default:
			use(c)
		}
	}
	return nil
}

// newestCopy returns the newest of the intact copies on the disks, or nil.
func (r *run) newestCopy(ctx context.Context, found []disks.Found) (newest *metadataCopy, err error) {
	use := func(c *metadataCopy) { newest = newer(newest, c) }
	for _, d := range found {
		if err := r.host.Read(ctx, d.Path, true, func(dir string) error { return r.eachCopy(d, dir, use) }); err != nil {
			return nil, fmt.Errorf("cannot read the metadata on %s: %w", d.Path, err)
		}
	}
	return newest, nil
}

// chooseCopy returns the newest metadata, from the disks or from --metadata-file.
func (r *run) chooseCopy(ctx context.Context, found []disks.Found) (*metadataCopy, error) {
	newest, err := r.newestCopy(ctx, found)
	if err != nil {
		return nil, err
	}
	if file := r.Recover.MetadataFile; file != "" {
		given, err := readCopy(file, found[0].Cluster)
		if err != nil {
			return nil, fmt.Errorf(`cannot use %s (%w): name a file that "ashlar metadata backup" has written, or leave out --metadata-file`, file, err)
		}
		newest = newer(newest, given)
		if newest != given {
			r.Note("%s is not newer than the metadata on the disks, and is not used", file)
		}
	}
	if newest == nil {
		return nil, errors.New("these disks have no intact copy of the metadata, which only one disk in each of five zones gets: name all disks of this machine, " +
			"or run this command on another machine and join this one afterwards, or add a metadata backup with --metadata-file FILE")
	}
	return newest, nil
}
