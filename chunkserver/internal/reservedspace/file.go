package reservedspace

import (
	"encoding/binary"
	"maps"
	"path"
	"slices"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/smallfile"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// FileName is the small file with the list (magic "ashlarrs", version 1). Its record consists of numbers of 8 bytes, little
// endian: the list's sum, the bytes that were owed and Order.Shared, then each volume's id and size. It exists only from feature
// level 9 on.
const FileName = "RESERVED"

const headSize, pairSize = 24, 16

// list is the content of the file.
type list struct {
	sum          uint64
	owed, shared int64
	sizes        map[layout.VolumeID]int64
}

// listFile is the file, with its content. Only one goroutine may call replace.
type listFile struct {
	file    smallfile.File
	content *atomic.Pointer[list]
}

func newListFile(fs vfs.FS, dir string) listFile {
	f := listFile{file: smallfile.File{FS: fs, Dir: dir, Name: FileName, Magic: "ashlarrs", Version: 1}, content: new(atomic.Pointer[list])}
	f.content.Store(&list{})
	return f
}

// last returns what was last read or written.
func (f *listFile) last() list { return *f.content.Load() }

func (f *listFile) read() (list, error) {
	record, err := f.file.Read()
	if err != nil || record == nil {
		return list{}, err
	}
	if len(record) < headSize || (len(record)-headSize)%pairSize != 0 {
		return list{}, &smallfile.DamagedError{Path: path.Join(f.file.Dir, FileName)}
	}
	le := binary.LittleEndian
	stored := list{sum: le.Uint64(record), owed: int64(le.Uint64(record[8:])), shared: int64(le.Uint64(record[16:]))}
	stored.sizes = map[layout.VolumeID]int64{}
	for pair := range slices.Chunk(record[headSize:], pairSize) {
		stored.sizes[layout.VolumeID(le.Uint64(pair))] = int64(le.Uint64(pair[8:]))
	}
	f.content.Store(&stored)
	return stored, nil
}

// replace stores a list, unless the file has it.
func (f *listFile) replace(next list) error {
	if last := f.last(); last.sum == next.sum && last.owed == next.owed && last.shared == next.shared {
		return nil
	}
	le := binary.LittleEndian
	record := le.AppendUint64(le.AppendUint64(nil, next.sum), uint64(next.owed))
	record = le.AppendUint64(record, uint64(next.shared))
	for _, v := range slices.Sorted(maps.Keys(next.sizes)) {
		record = le.AppendUint64(le.AppendUint64(record, uint64(v)), uint64(next.sizes[v]))
	}
	if err := f.file.Replace(record); err != nil {
		return err
	}
	f.content.Store(&next)
	return nil
}
