package raftlog

import (
	"errors"
	"path"

	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog/internal/codec"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// seqJump is how far every Open lets the sequence of batches jump. No run leaves as many batches unsynced.
const seqJump = 1 << 32

// Open recovers the log in dir, or makes a new one, and takes the directory's lock; vfs.ErrLocked tells that another process has it. It
// returns *CorruptError, *ForeignError, *VersionError or *FailedError (of an earlier run), and changes no file, if the log is not one that
// it can continue. Damaged lists the damage that it can continue with.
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
	l.fs, l.dir, l.opts, l.pool = fs, dir, opts, newSparePool(fs, dir)
	l.cache.limit = max(0, opts.CacheBytes)
	l.mu.groups = map[layout.CopysetID]*Group{}
	return l
}

// open recovers, and only then changes the directory.
func (l *Log) open() error {
	d, err := l.look()
	if err != nil {
		return err
	}
	if len(d.segments) == 0 && l.opts.MustExist {
		return ErrNoLog
	}
	r := newRecovery(l)
	if len(d.segments) > 0 {
		if err := r.run(d.segments); err != nil {
			return err
		}
	}
	if err := l.tidy(d); err != nil {
		return err
	}
	if l.active == nil {
		return l.found()
	}
	// The segments may have been read from the page cache only.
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
	return l.forget(r.lost)
}

// forget removes copysets whose state is lost, durably. Their other records must not join a log that begins anew under that name.
func (l *Log) forget(lost []layout.CopysetID) error {
	if len(lost) == 0 {
		return nil
	}
	if err := l.room(int64(codec.BatchHeader+len(lost)*codec.RecordSize(0)), true); err != nil {
		return err
	}
	l.begin()
	for _, id := range lost {
		r := l.record(codec.Remove, id, 0, 0)
		l.buf = r.Append(l.buf, nil, l.active.seed)
	}
	return l.write(true)
}

// found makes the first segment. The directory itself is made durable too.
func (l *Log) found() error {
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

// tidy removes the files that recovery does not need: segments below the floor, surplus or incomplete spares.
func (l *Log) tidy(d listing) error {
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
