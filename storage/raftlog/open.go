package raftlog

import (
	"errors"
	"path"

	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog/internal/codec"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// seqJump is the step by which every Open advances the batch sequence number. No run leaves that many batches unsynced.
const seqJump = 1 << 32

// Open recovers the log in dir, or creates a new one, and locks the directory. It returns vfs.ErrLocked if another
// process holds the lock. If the log is unusable, it returns *CorruptError, *ForeignError, *VersionError or the
// *FailedError of an earlier run, without modifying any file. Log.Damaged lists the damage that Open tolerated.
func Open(fs vfs.FS, dir string, opts Options) (*Log, error) {
	if err := opts.Validate(); err != nil {
		return nil, err
	}
	opts = opts.withDefaults()
	if err := fs.MkdirAll(dir); err != nil {
		return nil, err
	}
	l := newLog(fs, dir, opts)
	lock, err := fs.Lock(l.path(lockName))
	if err != nil {
		return nil, err
	}
	l.lock = lock
	if l.names, err = fs.OpenDir(dir); err != nil {
		return nil, errors.Join(err, l.release())
	}
	if err := l.open(); err != nil {
		return nil, errors.Join(err, l.release())
	}
	return l, nil
}

// newLog returns a log that has read nothing yet.
func newLog(fs vfs.FS, dir string, opts Options) *Log {
	l := &Log{fresh: map[layout.CopysetID]*Group{}}
	l.fs = fs
	l.dir = dir
	l.opts = opts
	l.pool = newSparePool(fs, dir)
	l.cache.limit = max(0, opts.CacheBytes)
	l.mu.groups = map[layout.CopysetID]*Group{}
	return l
}

// open recovers the log, and modifies the directory only after that has succeeded.
func (l *Log) open() error {
	d, err := l.list()
	if err != nil {
		return err
	}
	r := newRecovery(l)
	if len(d.segments) > 0 {
		if err := r.run(d.segments); err != nil {
			return err
		}
	}
	if err := l.removeObsolete(d); err != nil {
		return err
	}
	if l.active == nil {
		return l.create()
	}
	// What recovery read may have been only in the page cache.
	if err := l.active.file.Sync(); err != nil {
		return l.fail("sync "+l.active.name(), err)
	}
	if err := l.names.Sync(); err != nil {
		return l.fail("sync the directory", err)
	}
	l.durable = l.seq
	l.position.Store(l.seq)
	if err := l.out.open(l.fs, l.path(l.active.name()), l.active.file, l.off, r.begun); err != nil {
		return err
	}
	if err := l.reserveSpare(); err != nil {
		return err
	}
	if err := l.removeLost(r.lost); err != nil || r.gaps.first == nil {
		return err
	}
	return l.storeTruncations()
}

// removeLost durably removes the copysets whose state is lost, so that their other records cannot become part of a new
// log with the same id.
func (l *Log) removeLost(lost []layout.CopysetID) error {
	if len(lost) == 0 {
		return nil
	}
	size := codec.BatchHeader + len(lost)*codec.RecordSize(0)
	if err := l.ensureSpace(int64(size), true); err != nil {
		return err
	}
	l.begin(size)
	for _, id := range lost {
		r := l.record(codec.Remove, id, 0, 0)
		l.buf = r.Append(l.buf, nil, l.active.seed)
	}
	return l.write(true)
}

// create creates the first segment, and makes the directory itself durable.
func (l *Log) create() error {
	l.floor = 1
	if err := vfs.SyncDir(l.fs, path.Dir(l.dir)); err != nil {
		return err
	}
	for range 2 { // one for the segment, one as the reserve
		if err := l.reserveSpare(); err != nil {
			return err
		}
		if l.active == nil {
			if err := l.startSegment(0, true); err != nil {
				return err
			}
		}
	}
	return nil
}

// removeObsolete removes the files that recovery does not need: segments below the floor, and surplus or incomplete
// spares.
func (l *Log) removeObsolete(d listing) error {
	for _, number := range d.segments {
		if number < l.floor {
			if err := l.fs.Remove(l.path(segmentName(number))); err != nil {
				return err
			}
		}
	}
	for _, name := range d.spares {
		info, err := l.fs.Stat(l.path(name))
		if err != nil {
			return err
		}
		if n, _ := l.pool.count(); n < sparesKept*l.opts.Spares && info.Size == l.opts.SegmentSize {
			l.pool.put(spareFile{name: name, size: info.Size})
		} else if err := l.fs.Remove(l.path(name)); err != nil {
			return err
		}
	}
	return nil
}
