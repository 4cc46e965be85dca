package heartbeat

import (
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/smallfile"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// origin is the raft log position since which no metaserver has confirmed the directory. That is the position at
// startup, or an earlier one if previous processes reached no metaserver either. A metaserver compares the origin with
// the last position reported to it. A stale copy has a lower origin, however often it has been started and written to
// since.
//
// While the directory is unconfirmed, the small file ORIGIN (magic "ashlaror", version 1) holds the origin in 8 bytes,
// little endian. 0, or no file, means that it is confirmed. The file is written before anything is appended to the log,
// and is reset to 0 before any other position is reported. A process that crashes in between is therefore not mistaken
// for a copy. A rejected heartbeat makes the directory unconfirmed again.
//
// Disks that ignore syncs may lose acknowledged writes, on all machines at once if they lose power together. No newer
// directory exists then, and an administrator creates the file NEWEST. The next metaserver accepts the directory as it
// is, and the file is removed.
type origin struct {
	file smallfile.File
	// newest is the path of NEWEST, empty when there is none.
	newest string
	run    uint64
	// position returns the log's position. If it is nil, nothing is reported.
	position  func() uint64
	at        uint64
	stored    bool // ORIGIN has at
	confirmed atomic.Bool
}

func (o *origin) open(fs vfs.FS, dir string) error {
	o.file = smallfile.File{FS: fs, Dir: dir, Name: "ORIGIN", Magic: "ashlaror", Version: 1}
	if _, err := fs.Stat(dir + "/NEWEST"); err == nil {
		o.newest = dir + "/NEWEST"
	}
	at, err := readNumber(&o.file, 0)
	o.at, o.stored = at, at != 0
	return err
}

// Follow sets the function that returns the raft log's position. Call it once, before Register and before anything is
// written to the log.
func (i *Identity) Follow(position func() uint64) {
	var run [8]byte
	_, _ = rand.Read(run[:]) // never fails
	o := &i.origin
	o.run = max(binary.LittleEndian.Uint64(run[:]), 1)
	o.position = position
	if !o.stored {
		o.at = position()
	}
}

// Confirmed reports whether a metaserver has confirmed the directory since the process started.
func (i *Identity) Confirmed() bool { return i.origin.confirmed.Load() }

// persist makes the origin durable, before a process with an unconfirmed directory writes to the log.
func (o *origin) persist() error {
	if o.position == nil || o.stored || o.at == 0 {
		return nil
	}
	return o.store(o.at)
}

// reject makes the position of a rejected heartbeat the origin of the next process. A machine that was reverted with its
// memory may be only a few writes behind, and stopping writes to the log. A directory that was rejected for another reason
// stays acceptable, because it has reported no higher position.
func (o *origin) reject(position uint64) error {
	if o.stored || position == 0 {
		return nil
	}
	return o.store(position)
}

// confirm records that a metaserver has confirmed the directory. Only one goroutine may call it.
func (o *origin) confirm() error {
	if o.stored {
		if err := o.store(0); err != nil {
			return err
		}
	}
	if o.newest != "" {
		if err := o.file.FS.Remove(o.newest); err != nil {
			return fmt.Errorf("chunkserver: cannot remove NEWEST after the directory was accepted: %w", err)
		}
		o.newest = ""
	}
	o.confirmed.Store(true)
	return nil
}

func (o *origin) store(at uint64) error {
	if err := storeNumber(&o.file, "origin", at); err != nil {
		return err
	}
	o.stored = at != 0
	return nil
}

// report returns the numbers for a heartbeat, or zeros if there is nothing to report.
func (o *origin) report() (run, from, position uint64) {
	switch {
	case o.position == nil:
		return 0, 0, 0
	case !o.confirmed.Load():
		return o.run, o.at, o.at
	}
	return o.run, o.at, o.position()
}
