package metaserver

import (
	"context"
	"errors"
	"io"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metabackup"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/recordcopy"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// The metaservers and some chunkservers keep automatic backups of the metadata. The active metaserver writes one to its
// data directory after a change, and the others fetch it. Each metaserver keeps the newest one, and the last one before a
// restore.

const (
	// copyAfter is the default of Options.CopyAfter.
	copyAfter = 10 * time.Second
	// A backup larger than largeCopy bytes is written at most once per largePause.
	largeCopy, largePause = 16 << 20, 10 * time.Minute
)

// copies is the directory that holds the automatic backups of one cluster.
type copies struct {
	// root is the data directory, empty for none.
	root string
	// present is the directory while its newest backup holds the metadata of the current term, and nil otherwise.
	present atomic.Pointer[recordcopy.Dir]

	mu  sync.Mutex
	of  topology.ClusterID
	dir *recordcopy.Dir
}

// open returns the backup directory of a cluster, or nil if there is no data directory.
func (c *copies) open(id topology.ClusterID) (*recordcopy.Dir, error) {
	if c.root == "" || id == (topology.ClusterID{}) {
		return nil, nil //nolint:nilnil // the data directory is optional
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.dir == nil || c.of != id {
		dir, err := recordcopy.Open(vfs.OS(), filepath.Join(c.root, "records", id.String()), recordcopy.Limits{})
		if err != nil {
			return nil, err
		}
		c.of, c.dir = id, dir
	}
	return c.dir, nil
}

// newest returns this metaserver's newest backup of a cluster.
func (c *copies) newest(id topology.ClusterID) (f recordcopy.File, path string, ok bool) {
	if dir, err := c.open(id); err == nil && dir != nil {
		return dir.Newest()
	}
	return f, "", false
}

// last returns the newest backup if it holds the metadata of the current term.
func (c *copies) last() (f recordcopy.File, path string, ok bool) {
	if dir := c.present.Load(); dir != nil {
		return dir.Newest()
	}
	return f, "", false
}

func (s *Server) copyAfter() time.Duration {
	if s.o.CopyAfter > 0 {
		return s.o.CopyAfter
	}
	return copyAfter
}

// errSame aborts a backup whose content equals that of the previous one.
var errSame = errors.New("the metadata is unchanged")

// copy writes a backup after each change until ctx is done.
func (t *term) copy(ctx context.Context, store *metastore.Store) error {
	dir, err := t.s.copies.open(t.topology.Cluster())
	if err != nil || dir == nil {
		t.s.log.Warn("automatic metadata backups are disabled: they need a data directory (dir)", zap.Error(err))
		return nil
	}
	defer t.s.copies.present.Store(nil)
	after := t.s.copyAfter()
	changed := time.Now()
	var last time.Time
	var failure error  // of the last attempt
	done := ^uint64(0) // the metadata may have changed since the previous term's last backup
	step := func(ctx context.Context) error {
		now := store.Changes()
		newest, _, _ := dir.Newest()
		switch {
		case now == done:
			changed = time.Now()
			return nil
		case time.Since(changed) < after, newest.Size > largeCopy && time.Since(last) < largePause:
			return failure
		}
		changed = time.Now()
		last = changed
		failure = t.copyOnce(ctx, store, dir)
		if failure == nil {
			done = now
			t.s.copies.present.Store(dir)
		}
		return failure
	}
	return metastore.Loop{
		Every: after / 10, Step: step,
		Log: t.s.log, Failure: "automatic metadata backup failed, retrying",
	}.Run(ctx)
}

// copyOnce writes a backup, unless the newest one has the same content.
func (t *term) copyOnce(ctx context.Context, store *metastore.Store, dir *recordcopy.Dir) error {
	newest, _, have := dir.Newest()
	f := &recordcopy.File{}
	err := dir.Add(f, func(w io.Writer) error {
		h, b, err := metabackup.Automatic(ctx, store, t.header(), w)
		if err != nil {
			return err
		}
		f.Time = h.Time
		f.Term = h.Term
		f.Revision = h.Revision
		sum := b.Content()
		copy(f.Content[:], sum[:])
		if have && f.Content == newest.Content {
			return errSame
		}
		return nil
	})
	if errors.Is(err, errSame) {
		return nil
	}
	return err
}

// followCopies fetches the newest backup from the active metaserver while this one is a standby, until ctx is done.
func (s *Server) followCopies(ctx context.Context) {
	tick := time.NewTicker(s.copyAfter())
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		c, ok := s.election.Active()
		if !ok || c.Address == s.cfg.advertised() {
			continue
		}
		if err := s.fetchRecords(ctx, c.Address); err != nil && ctx.Err() == nil {
			s.log.Debug("cannot fetch the metadata backup", zap.Error(err))
		}
	}
}

func (s *Server) fetchRecords(ctx context.Context, active string) error {
	id, err := readCluster(s.cfg.clusterFile())
	if err != nil {
		return err
	}
	dir, err := s.copies.open(id)
	if err != nil || dir == nil {
		return err
	}
	c, err := metaclient.Dial([]string{active}, metaclient.Options{Identity: s.o.Identity})
	if err != nil {
		return err
	}
	defer c.Close() //nolint:errcheck // nothing is lost
	_, err = c.FetchRecords(ctx, dir)
	return err
}
