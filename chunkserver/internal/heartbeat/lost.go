package heartbeat

import (
	"encoding/binary"
	"fmt"
	"slices"
	"sync"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/smallfile"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// lostList holds the chunkservers that salvages have removed. They are in the small file LOST (magic "ashlarlo",
// version 1) as ascending ids of 8 bytes, little endian. The file exists only after the first salvage. The list never
// shrinks, because restored metadata may lack a salvage.
type lostList struct {
	file smallfile.File
	mu   struct {
		sync.Mutex
		stored []layout.ChunkserverID // ascending; replaced, never modified
		told   []layout.ChunkserverID // the metaserver's last list
	}
}

func (l *lostList) open(fs vfs.FS, dir string) error {
	l.file = smallfile.File{FS: fs, Dir: dir, Name: "LOST", Magic: "ashlarlo", Version: 1}
	b, err := readSmall(&l.file, -1)
	if err != nil {
		return fmt.Errorf("%w; remove the file, and start the chunkserver while a metaserver is up", err)
	}
	for ; len(b) >= 8; b = b[8:] {
		l.mu.stored = append(l.mu.stored, layout.ChunkserverID(binary.LittleEndian.Uint64(b)))
	}
	return nil
}

func (l *lostList) lists() (stored, told []layout.ChunkserverID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.stored, l.mu.told
}

// confirm returns the number and the sum of the ids in the metaserver's list that are stored.
func (l *lostList) confirm() (n uint32, sum uint64) {
	stored, told := l.lists()
	for _, id := range told {
		if _, ok := slices.BinarySearch(stored, id); ok {
			n++
			sum += uint64(id)
		}
	}
	return n, sum
}

// unlisted returns the stored ids that the metaserver's list lacks.
func (l *lostList) unlisted() []layout.ChunkserverID {
	stored, told := l.lists()
	return slices.DeleteFunc(slices.Clone(stored), func(id layout.ChunkserverID) bool { return slices.Contains(told, id) })
}

// persist stores the metaserver's list, and reports whether it had new ids. Only one goroutine may call it.
func (l *lostList) persist() (bool, error) {
	stored, told := l.lists()
	all := slices.Compact(slices.Sorted(slices.Values(slices.Concat(stored, told))))
	if len(all) == len(stored) {
		return false, nil
	}
	var b []byte
	for _, id := range all {
		b = binary.LittleEndian.AppendUint64(b, uint64(id))
	}
	if err := storing("list of lost chunkservers", l.file.Replace(b)); err != nil {
		return false, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.stored = all
	return true, nil
}

// Lost returns the stored list of the chunkservers that salvages have removed. The caller must not modify it.
func (i *Identity) Lost() []layout.ChunkserverID {
	stored, _ := i.lost.lists()
	return stored
}

// refuse refuses the lost chunkservers of a response without waiting for the disk. It reports whether any of them has
// yet to be stored.
func (b *Beat) refuse(lost []uint64) bool {
	told := make([]layout.ChunkserverID, len(lost))
	for i, id := range lost {
		told[i] = layout.ChunkserverID(id)
	}
	if len(told) > 0 && b.cfg.Lost != nil {
		b.cfg.Lost(told)
	}
	l := &b.id.lost
	l.mu.Lock()
	l.mu.told = told
	l.mu.Unlock()
	n, _ := l.confirm()
	return int(n) < len(told)
}

// storeLost stores the lost chunkservers. If there are new ones, the next heartbeat is sent early, because the salvage
// waits for the confirmation.
func (b *Beat) storeLost() error {
	added, err := b.id.lost.persist()
	if added {
		b.hurry()
	}
	return err
}
