package metaserver

import (
	"context"
	"errors"
	"io"

	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metabackup"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metarpc"
)

// supplement gives a cluster that is in use the volumes and moves in a backup that an earlier restore has lost. Only those
// from before feature level 7 need that, because they have no descriptions. It returns refusal if the backup has none.
func (re *metadataRestorer) supplement(ctx context.Context, r io.Reader, refusal error, progress func(metarpc.RestoreProgress)) error {
	re.s.mu.Lock()
	t := re.s.mu.term
	re.s.mu.Unlock()
	if t == nil || !t.Catalog.Discovery.Lacking() {
		return refusal
	}

	file, err := re.spool(r)
	if err != nil {
		return err
	}
	defer file.Close() //nolint:errcheck // the file is already unlinked
	x, backup, err := readCatalog(file)
	if err != nil {
		return damaged(err)
	}
	if x.Header.Cluster != t.Topology.Cluster().String() {
		return refusal
	}
	if _, err := re.checkHeader(x.Header, true); err != nil {
		return err
	}

	taken, err := t.Catalog.Discovery.Supplement(ctx, backup)
	if err != nil {
		return err
	}
	if taken == 0 {
		return refusal
	}
	progress(x)
	return t.Audit.Note(ctx)
}

// readCatalog verifies a whole backup, and returns its volumes and targets.
func readCatalog(file io.Reader) (x metarpc.RestoreProgress, backup *catalog.Backup, err error) {
	r, err := metabackup.NewReader(file)
	if err != nil {
		return x, nil, err
	}
	x.Header = r.Header()
	backup = &catalog.Backup{}
	for {
		rec, err := r.Next()
		if errors.Is(err, io.EOF) {
			return x, backup, nil
		}
		if err == nil {
			err = backup.Add(rec.Table, rec.Value)
		}
		if err != nil {
			return x, nil, err
		}
		x.Records++
	}
}
