package cli

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// checkpointEvery is the number of bytes after which the progress of an export is made durable.
const checkpointEvery = 256 << 20

// writeBehindMin is the size in bytes from which a write is passed on to the disk immediately, if possible without a
// copy in the page cache.
const writeBehindMin = 1 << 20

// checkpoint is the content of FILE.part.json. The first Done bytes of the snapshot are durable in FILE.part.
type checkpoint struct {
	Serial  string `json:"serial"`
	Cut     uint64 `json:"cut"`
	Created int64  `json:"created_unix_ms"`
	Done    int64  `json:"done_bytes"`
	// Sum is a CRC32C over the offset and CRC32C of each non-zero block below Done.
	Sum uint32 `json:"sum"`
}

// add adds the non-zero blocks of data to the sum. It computes the checksums that crcs lacks.
func (m *checkpoint) add(offset int64, data []byte, crcs []uint32) {
	crcs = layout.AppendCRCs(slices.Clip(crcs), data, len(crcs)*layout.BlockSize)
	if rest := data[len(crcs)*layout.BlockSize:]; len(rest) > 0 {
		crcs = append(crcs, layout.CRC(rest))
	}
	entries := make([]byte, 0, 12*len(crcs))
	for i, crc := range crcs {
		at := i * layout.BlockSize
		if !allZeroes(data[at:min(at+layout.BlockSize, len(data))]) {
			entries = binary.LittleEndian.AppendUint64(entries, uint64(offset)+uint64(at))
			entries = binary.LittleEndian.AppendUint32(entries, crc)
		}
	}
	m.Sum = crc32.Update(m.Sum, crc32.MakeTable(crc32.Castagnoli), entries)
}

func allZeroes(block []byte) bool { return bytes.Equal(block, zeroes[:len(block)]) }

// partFile is the exportSink that writes FILE.part, the file of an incomplete export.
type partFile struct {
	f           *os.File
	name, final string
	size        int64
	mark        checkpoint
	unsaved     int64
	// buffered is set once direct I/O has failed.
	buffered bool
	// held, if not nil, is saved in place of mark.
	held *checkpoint
}

// openPartFile creates FILE.part, or reopens it to resume an earlier export.
func openPartFile(ctx context.Context, file string, m *metav1.Snapshot, force bool) (*partFile, error) {
	switch info, err := os.Stat(file); {
	case errors.Is(err, fs.ErrNotExist) && namesDevice(file):
		return nil, fmt.Errorf("there is no device %s: see lsblk", file)
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return nil, err
	case info.IsDir():
		return nil, fmt.Errorf("%s is a directory: specify a file name, such as %s", file, filepath.Join(file, m.GetVolume()+".raw"))
	case !info.Mode().IsRegular():
		return nil, fmt.Errorf("%s is neither a file nor a block device: export to - and redirect the output there", file)
	case !force:
		return nil, fmt.Errorf("%s already exists: choose another name, or overwrite it with --force", file)
	}
	file, err := followLink(file)
	if err != nil {
		return nil, err
	}
	p := &partFile{name: file + ".part", final: file, size: int64(m.GetSize())}
	p.mark = checkpoint{Serial: m.GetSerial(), Cut: m.GetCut(), Created: m.GetCreatedUnixMs()}
	if p.f, err = os.OpenFile(p.name, os.O_RDWR|os.O_CREATE|syscall.O_NOFOLLOW, 0o600); err != nil {
		return nil, fmt.Errorf("cannot create the file: %w", err)
	}
	if err = p.begin(ctx, force); err != nil {
		p.close()
		return nil, err
	}
	return p, nil
}

// followLink returns the file that a symbolic link points to, and any other name unchanged. A rename would replace the link itself.
func followLink(file string) (string, error) {
	if info, _ := os.Lstat(file); info == nil || info.Mode()&fs.ModeSymlink == 0 {
		return file, nil
	}
	target, err := filepath.EvalSymlinks(file)
	if err != nil {
		return "", fmt.Errorf("%s is a broken symbolic link (%w): specify the file itself", file, err)
	}
	return target, nil
}

// begin locks the file and discards all bytes that are not known to be correct.
func (p *partFile) begin(ctx context.Context, force bool) error {
	if errors.Is(unix.Flock(int(p.f.Fd()), unix.LOCK_EX|unix.LOCK_NB), unix.EWOULDBLOCK) {
		return fmt.Errorf("another export is writing %s: wait for it, or choose another name", p.name)
	}
	if err := p.resume(ctx); ctx.Err() != nil {
		return ctx.Err()
	} else if err != nil && !force {
		return fmt.Errorf("%s %w: remove it, or start over with --force", p.name, err)
	}
	if err := p.save(); err != nil {
		return err
	}
	if err := errors.Join(p.f.Truncate(p.mark.Done), p.f.Truncate(p.size)); err != nil {
		return fmt.Errorf("the file system cannot hold a file of %d bytes: %w", p.size, err)
	}
	return nil
}

// resume verifies the file against its checkpoint and adopts the progress of the earlier export.
func (p *partFile) resume(ctx context.Context) error {
	info, err := p.f.Stat()
	if err != nil || info.Size() == 0 {
		return err
	}
	var was checkpoint
	if text, err := os.ReadFile(p.name + ".json"); err != nil || json.Unmarshal(text, &was) != nil {
		return errors.New("is not from an export")
	}
	if was.Serial != p.mark.Serial || was.Cut != p.mark.Cut || was.Created != p.mark.Created {
		return errors.New("is from the export of another snapshot")
	}
	is := p.mark
	buf := make([]byte, len(zeroes))
	for at := int64(0); at < was.Done && ctx.Err() == nil; {
		switch next, err := p.f.Seek(at, unix.SEEK_DATA); {
		case errors.Is(err, unix.ENXIO):
			at = was.Done
		case err == nil:
			at = min(next/layout.BlockSize*layout.BlockSize, was.Done)
		}
		b := buf[:min(int64(len(buf)), was.Done-at)]
		if _, err := p.f.ReadAt(b, at); err != nil {
			return fmt.Errorf("cannot be read (%w)", err)
		}
		is.add(at, b, nil)
		at += int64(len(b))
	}
	is.Done = was.Done
	if is != was || was.Done < 0 || was.Done > p.size {
		return errors.New("has changed since it was written")
	}
	p.mark = was
	return nil
}

// put writes the non-zero blocks.
func (p *partFile) put(offset int64, data []byte, crcs []uint32) error {
	if offset < p.mark.Done {
		return rangeOrderError(offset, p.mark.Done)
	}
	from := 0
	for i := 0; i < len(data); i += layout.BlockSize {
		end := min(i+layout.BlockSize, len(data))
		stop := end
		if allZeroes(data[i:end]) {
			stop = i
		} else if end < len(data) {
			continue
		}
		if err := p.writeAt(data[from:stop], offset+int64(from)); err != nil {
			return err
		}
		from = end
	}
	if len(data) >= writeBehindMin { // the disk then works during the export, and not only during each sync, which reports any error
		_ = unix.SyncFileRange(int(p.f.Fd()), offset, int64(len(data)), unix.SYNC_FILE_RANGE_WRITE)
	}
	p.mark.add(offset, data, crcs)
	p.mark.Done = offset + int64(len(data))
	p.unsaved += int64(len(data))
	if p.unsaved < checkpointEvery {
		return nil
	}
	return p.save()
}

// writeAt uses direct I/O for a large write of whole blocks. If that fails for any reason, it writes as usual.
func (p *partFile) writeAt(data []byte, offset int64) error {
	if !p.buffered && len(data) >= writeBehindMin && (offset|int64(len(data)))%layout.BlockSize == 0 {
		err := p.setFlags(unix.O_DIRECT)
		if err == nil {
			_, err = p.f.WriteAt(data, offset)
			err = errors.Join(err, p.setFlags(0))
		}
		if err == nil {
			return nil
		}
		p.buffered = true
	}
	_, err := p.f.WriteAt(data, offset)
	return err
}

func (p *partFile) setFlags(flags int) error {
	_, err := unix.FcntlInt(p.f.Fd(), unix.F_SETFL, flags)
	return err
}

// holdCheckpoint makes a later attempt resume no further on than here.
func (p *partFile) holdCheckpoint() { p.held = cmp.Or(p.held, new(p.mark)) }

// save makes the progress durable. It syncs the data before it writes the checkpoint.
func (p *partFile) save() error {
	text, err := json.Marshal(cmp.Or(p.held, &p.mark))
	if err = errors.Join(err, p.f.Sync()); err != nil {
		return err
	}
	p.unsaved = 0
	return atomicfile.WriteVia(p.name+".new", p.name+".json", text, 0o600)
}

// end durably renames the file to its final name.
func (p *partFile) end() error {
	if err := p.f.Sync(); err != nil {
		return err
	}
	if err := os.Rename(p.name, p.final); err != nil {
		return err
	}
	return errors.Join(atomicfile.SyncDir(filepath.Dir(p.final)), os.Remove(p.name+".json"))
}

func (p *partFile) close() { _ = p.f.Close() } // end and save have synced the data

// discard removes the files of an export that cannot be resumed. Errors are ignored, because leftover files are
// harmless.
func (p *partFile) discard() {
	_, _ = os.Remove(p.name), os.Remove(p.name+".json")
}
