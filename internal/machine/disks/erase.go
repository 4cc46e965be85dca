package disks

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/chunkserver"
	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// The drive of a removed disk is erased in these steps:
//
//  1. While it is still mounted, NoteErasure records in the table that it has the data of that chunkserver, and nothing else.
//  2. The disk leaves the machine, and the cluster removes the chunkserver for good.
//  3. EraseDrive zeroes the device. The header with the UUID goes last, so an interrupted erasure is recognized and begins again.
//  4. ForgetErasure deletes the record. So does Remember, if the disk is added again.

const (
	// eraseStep is the unit of progress. A hard disk needs about a second for it.
	eraseStep = 256 << 20
	// eraseLast covers what identify reads.
	eraseLast = 64 << 10
)

// Erasure is a device that is to be erased once the cluster has removed its chunkserver.
type Erasure struct {
	// UUID is as in Entry.
	UUID        string `json:"uuid"`
	Chunkserver uint64 `json:"chunkserver"`
	// Refusal, unless it is empty, is why the device must stay as it is.
	Refusal string `json:"refusal,omitempty"`
}

// NoteErasure takes step 1 for the disk at dir. It does nothing unless ashlar has mounted a device there that has the chunkserver's data.
func (h Host) NoteErasure(dir string, id uint64) error {
	t, err := h.ReadTable()
	if err != nil {
		return err
	}
	e, listed := t.find(func(e Entry) bool { return e.Dir == dir })
	if !listed || id == 0 || uint64(h.inspect(dir).Owner.ID) != id {
		return nil
	}
	erasure := Erasure{UUID: e.UUID, Chunkserver: id}
	switch other, err := chunkserver.OtherEntry(dir); {
	case err != nil:
		erasure.Refusal = fmt.Sprintf("its file system could not be read (%v)", err)
	case other != "":
		erasure.Refusal = fmt.Sprintf("it also holds other data, such as %q", other)
	}
	return h.updateTable(func(t *Table) {
		t.dropErasure(e.UUID)
		t.Erasures = append(t.Erasures, erasure)
	})
}

// ForgetErasure takes step 4.
func (h Host) ForgetErasure(uuid string) error {
	return h.updateTable(func(t *Table) { t.dropErasure(uuid) })
}

func (t *Table) dropErasure(uuid string) {
	t.Erasures = slices.DeleteFunc(t.Erasures, func(e Erasure) bool { return e.UUID == uuid })
}

// EraseDrive takes step 3 for a device that Scan has found with the UUID of an erasure. It refuses one that is in use, and stops as soon
// as it has another UUID. It calls progress with the bytes that are done.
func (h Host) EraseDrive(ctx context.Context, e Erasure, d Device, progress func(int64)) (err error) {
	if e.Refusal != "" {
		return errors.New(e.Refusal)
	}
	var f *os.File
	_, err = retryWhileBusy(func() (c deviceContent, err error) {
		if c, err = h.probe(ctx, d.node); err == nil {
			f, err = claimDevice(d.node)
		}
		return c, err
	})
	if err != nil {
		return fmt.Errorf("it %w", err)
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	zero := func(at, length int64) error { // the claim does not keep out another machine that sees the drive
		c, _, err := readIdentity(d.node)
		if err != nil || c.uuid == "" || c.uuid != e.UUID {
			return errors.Join(fmt.Errorf("it no longer has the UUID %s", e.UUID), err)
		}
		return zeroRange(f, at, length)
	}
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	for at := int64(eraseLast); at < size; at += eraseStep {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := zero(at, min(eraseStep, size-at)); err != nil {
			return err
		}
		progress(at)
	}
	return zero(0, eraseLast)
}

// claimDevice opens a device for writing. Nothing can mount or format it until it is closed.
func claimDevice(d blockdev.Device) (*os.File, error) {
	f, err := openDevice(d, os.O_RDWR|unix.O_EXCL)
	if errors.Is(err, unix.EBUSY) {
		return nil, &unusableError{reason: "is in use", remedy: "stop what uses it", busy: true}
	}
	return f, probeError(err)
}

// zeroRange durably makes a range of a device read as zeros. Unlike a discard, both requests guarantee that. The first is fast, and
// keeps a thin device thin, but needs the device's support. Some devices only claim it, so a sample is read back.
func zeroRange(f *os.File, at, length int64) error {
	if unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, at, length) != nil {
		span := [2]uint64{uint64(at), uint64(length)}
		if _, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), unix.BLKZEROOUT, uintptr(unsafe.Pointer(&span))); errno != 0 {
			return fmt.Errorf("writing at byte %d has failed: %w", at, errno)
		}
	}
	if err := f.Sync(); err != nil {
		return err
	}
	sample := vfs.Aligned(int(min(length, sampleBytes)))
	if _, err := f.ReadAt(sample, at); err != nil {
		return err
	}
	if len(bytes.TrimLeft(sample, "\x00")) > 0 {
		return fmt.Errorf("it still returns data at byte %d after that was zeroed", at)
	}
	return nil
}
