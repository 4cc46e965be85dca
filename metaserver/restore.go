package metaserver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metabackup"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metarpc"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
)

// A metaserver that finds no metadata steps down and accepts a backup to restore. It first spools the file to its disk
// and verifies all of it. Its next term only loads the backup into etcd, and the term after that serves it.

const (
	// restoreMax limits the size of a backup file, in bytes.
	restoreMax = 4 << 30
	// otherFor is how long another metaserver must be first in the election to count as active. One that steps down is
	// first only briefly.
	otherFor = 4 * time.Second
	// progressEvery is the interval between progress reports.
	progressEvery = 500 * time.Millisecond
)

// restoration is the job of a term that only loads a backup.
type restoration func(ctx context.Context, store *metastore.Store)

// metadataRestorer restores a cluster's metadata from a backup file.
type metadataRestorer struct {
	s *Server
	// jobs delivers a job when this metaserver is next allowed to write.
	jobs chan restoration
}

// restore reads a backup from r and returns once it is stored in etcd.
func (re *metadataRestorer) restore(ctx context.Context, r io.Reader, older bool, progress func(metarpc.RestoreProgress)) error {
	// A cluster that is in use is never replaced (rule 19 of DESIGN.md). The backup can only add to its metadata.
	if err := re.vacant(ctx); apierr.Is(err, apierr.Precondition) {
		return re.supplement(ctx, r, err, progress)
	} else if err != nil {
		return err
	}

	// The whole file is verified before anything changes (rule 18).
	file, err := re.spool(r)
	if err != nil {
		return err
	}
	defer file.Close() //nolint:errcheck // the file is already unlinked
	x := metarpc.RestoreProgress{}
	if x.Header, x.Records, err = metabackup.Check(file); err != nil {
		return damaged(err)
	}
	term, err := re.checkHeader(x.Header, older)
	if err != nil {
		return err
	}
	progress(x)

	// Only the metaserver that is first in the election may write, so the backup is loaded in a term of its own.
	var stored atomic.Int64
	done := make(chan error, 1)
	job := func(lead context.Context, store *metastore.Store) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(lead, cancel)()
		done <- re.load(ctx, store, file, term, x, &stored)
	}
	if err := re.submit(ctx, job); err != nil {
		return err
	}

	tick := time.NewTicker(progressEvery)
	defer tick.Stop()
	for {
		select {
		case err := <-done:
			return err
		case <-tick.C:
			x.Done = int(stored.Load())
			progress(x)
		}
	}
}

// vacant returns nil if, as far as this metaserver knows, etcd holds no cluster that is in use.
func (re *metadataRestorer) vacant(ctx context.Context) error {
	re.s.mu.Lock()
	t := re.s.mu.term
	re.s.mu.Unlock()
	if t == nil {
		if h := re.s.blocked.Load(); h != nil && h.empty {
			return nil
		}
		return re.s.rpc.NotActive()
	}

	if v, n := t.Topology.View(), t.Catalog.View(); len(v.Chunkservers)+len(v.Copysets)+len(n.Volumes)+len(n.Targets) == 0 {
		return nil
	}
	id, err := re.s.recorded(ctx)
	if err == nil && id == (topology.ClusterID{}) { // the metadata has just been lost
		t.End()
		return re.s.rpc.NotActive()
	}
	return cmp.Or(err, apierr.New(apierr.Precondition, "cluster %v still has its metadata, which a restore would overwrite: restore only into an etcd that has lost it",
		t.Topology.Cluster()))
}

// spool copies r to an unlinked temporary file, which disappears when it is closed.
func (re *metadataRestorer) spool(r io.Reader) (*os.File, error) {
	file, err := os.CreateTemp(re.s.cfg.Dir, "restore-*")
	if err != nil {
		return nil, fmt.Errorf("spooling the backup: %w", err)
	}
	n, err := io.Copy(file, io.LimitReader(r, restoreMax))
	if err == nil && n == restoreMax {
		err = apierr.New(apierr.Invalid, "the file is larger than %s: use a file written by ashlar metadata backup", format.ExactSize(restoreMax))
	}
	if err == nil {
		_, err = file.Seek(0, io.SeekStart)
	}
	if err = errors.Join(err, os.Remove(file.Name())); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}

// damaged adds the remedy to the error of a damaged file.
func damaged(err error) error {
	var bad *metabackup.DamagedError
	var newer *metabackup.VersionError
	switch {
	case errors.As(err, &bad):
		return apierr.New(apierr.Invalid, "%v. Nothing was changed. Use another file: chunkservers and metaservers have backups in DIR/records", bad)
	case errors.As(err, &newer):
		return apierr.New(apierr.Invalid, "%v", newer)
	}
	return err
}

// checkHeader checks that a backup may be restored here. It returns the highest election revision known to have been used.
func (re *metadataRestorer) checkHeader(h metabackup.Header, older bool) (term int64, err error) {
	id, err := readCluster(re.s.cfg.clusterFile())
	if err != nil {
		return 0, apierr.New(apierr.Precondition, "%v", err)
	}
	// An active metaserver may have another id, because it has created its cluster by mistake.
	otherCluster := id != (topology.ClusterID{}) && h.Cluster != id.String()
	switch {
	case otherCluster && !re.s.rpc.Active():
		return 0, apierr.New(apierr.Denied, "the file is a backup of cluster %s, but this metaserver belongs to cluster %v", h.Cluster, id)
	case h.Level > metastore.Format:
		return 0, apierr.New(apierr.Precondition, "the backup has feature level %d, but this metaserver supports only level %d: install the release that wrote it, or a newer one",
			h.Level, metastore.Format)
	}

	of, err := parseCluster(h.Cluster)
	if err != nil {
		return 0, apierr.New(apierr.Invalid, "the file does not contain a cluster id: use a file written by ashlar metadata backup")
	}
	f, path, ok := re.s.copies.newest(of)
	if ok && h.Compare(metabackup.Header{Term: f.Term, Revision: f.Revision}) < 0 && !older {
		return 0, apierr.New(apierr.Precondition, "the backup is from %v, but this metaserver has a newer one from %v: %s. Restore that file, or pass --older",
			h.Time.UTC().Format(time.DateTime), f.Time.UTC().Format(time.DateTime), path)
	}
	return max(h.Term, f.Term), nil
}

// submit passes a job to the next term of this metaserver.
func (re *metadataRestorer) submit(ctx context.Context, job restoration) error {
	tick := time.NewTicker(otherFor / 8)
	defer tick.Stop()
	other := ""
	since := time.Now()
	for {
		re.s.election.Hurry()
		select {
		case <-ctx.Done():
			return ctx.Err()
		case re.jobs <- job:
			return nil
		case <-tick.C:
		}

		// since is the time from which the same other metaserver has been first.
		c, ok := re.s.election.Active()
		if !ok || c.Address == re.s.cfg.advertised() || c.Instance != other {
			other = c.Instance
			since = time.Now()
		}
		if time.Since(since) > otherFor {
			return re.s.rpc.NotActive()
		}
	}
}

// run runs the pending job, if any, and reports whether there was one.
func (re *metadataRestorer) run(ctx context.Context, store *metastore.Store) bool {
	select {
	case job := <-re.jobs:
		job(ctx, store)
		return true
	default:
		return false
	}
}

// load loads a backup file into etcd.
func (re *metadataRestorer) load(ctx context.Context, store *metastore.Store, file io.ReadSeeker, term int64, x metarpc.RestoreProgress, stored *atomic.Int64) error {
	id, err := parseCluster(x.Header.Cluster)
	if err != nil {
		return apierr.New(apierr.Invalid, "the file does not contain a cluster id: use a file written by ashlar metadata backup")
	}
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return err
	}

	call := ctx
	ctx = metastore.WithEntry(ctx, nil) // the entry must follow the audit log in the backup
	err = metabackup.BeginRestore(ctx, store, x.Header)
	if used := new(metabackup.InUseError); errors.As(err, &used) {
		return apierr.New(apierr.Precondition, "%v", used)
	}
	if name := re.s.cfg.clusterFile(); err == nil && name != "" {
		err = writeCluster(name, id)
	}
	if err != nil {
		return err
	}

	re.s.log.Warn("restoring the metadata", zap.Stringer("cluster", id), zap.Time("of", x.Header.Time), zap.Int("records", x.Records))
	if err := metabackup.Restore(ctx, store, file, term, func(done int) { stored.Store(int64(done)) }); err != nil {
		return fmt.Errorf("the restore is incomplete, run it again: %w", err)
	}
	re.s.log.Info("metadata restored")

	if err = store.Audit.Load(ctx); err == nil {
		err = store.Audit.Note(call)
	}
	if err != nil {
		re.s.log.Warn("cannot record the restore in the audit log", zap.Error(err))
	}
	return nil
}

// header returns the header for a backup of the current metadata.
func (t *term) header() metabackup.Header {
	return metabackup.Header{
		Cluster: t.topology.Cluster().String(), Name: t.s.cfg.Cluster, Term: t.topology.Revision(), Terms: t.history.Number(),
		Time: t.s.o.Identity.Now().UTC().Truncate(time.Second),
	}
}

// adopt switches this metaserver to the cluster in etcd if a restore replaced its own cluster with that one. It then
// returns an error that describes the switch, so that the term starts again.
func (s *Server) adopt(ctx context.Context, store *metastore.Store, err error) error {
	var foreign *topology.ForeignError
	if !errors.As(err, &foreign) || foreign.Found == (topology.ClusterID{}) {
		return nil
	}
	replaced, err := metabackup.Replaced(ctx, store, foreign.Want.String())
	if err != nil || !replaced {
		return err
	}
	if err := writeCluster(s.cfg.clusterFile(), foreign.Found); err != nil {
		return err
	}
	return fmt.Errorf("cluster %v was restored in place of the empty cluster %v", foreign.Found, foreign.Want)
}
