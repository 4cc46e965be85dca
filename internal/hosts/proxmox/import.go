package proxmox

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// importPiece is the unit in which an import skips zeros.
const importPiece = 64 << 10

// ImportOptions are the options of Import.
type ImportOptions struct {
	// Rename selects the first free name if the disk's name is taken.
	Rename bool
	// Step bounds each step other than the copy.
	Step time.Duration
	// Activated is called when the disk has its device.
	Activated func(context.Context)
}

// Import creates a disk from a stream in Proxmox VE's format raw+size: the size in bytes as a little-endian 64-bit number,
// and then the data. If that fails, it deletes the disk.
func (s *Storage) Import(ctx context.Context, disk string, stream io.Reader, o ImportOptions) (d *Disk, err error) {
	if err := checkNames(disk, ""); err != nil {
		return nil, err
	}
	var size uint64
	if err := binary.Read(stream, binary.LittleEndian, &size); err != nil {
		return nil, fmt.Errorf("the stream does not begin with a size: %w", err)
	}
	step := func(ctx context.Context, f func(context.Context) error) error {
		ctx, cancel := context.WithTimeout(ctx, o.Step)
		defer cancel()
		return f(ctx)
	}
	err = step(ctx, func(ctx context.Context) (err error) {
		guest := diskPattern.FindStringSubmatch(disk)[2]
		_, rest, _ := strings.Cut(disk, "-")
		const unit = 1024 // of all sizes in Proxmox VE
		padded := size + (unit-size%unit)%unit
		if d, err = s.Allocate(ctx, guest, "vm-"+rest, padded); o.Rename && is(err, codes.AlreadyExists) {
			d, err = s.Allocate(ctx, guest, "", padded)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	name := d.Name
	err = step(ctx, func(ctx context.Context) error {
		_, err := s.Activate(ctx, name, "")
		if err == nil {
			o.Activated(ctx)
		}
		return err
	})
	if err == nil {
		err = fill(ctx, s.link(name, ""), stream, int64(size))
	}
	if err == nil {
		err = step(ctx, func(ctx context.Context) (err error) {
			if isTemplate(disk) {
				d, err = s.Template(ctx, name)
				return err
			}
			return s.Deactivate(ctx, name, "")
		})
	}
	if err == nil {
		return d, nil
	}
	if failed := step(context.WithoutCancel(ctx), func(ctx context.Context) error { return s.free(ctx, name, true) }); failed != nil {
		s.Warn("the incomplete disk was not deleted (%s): run pvesm free %s:%s", status.Convert(failed).Message(), s.ID, name)
	}
	return nil, err
}

// fill copies size bytes to a device that has only zeros.
func fill(ctx context.Context, device string, from io.Reader, size int64) (err error) {
	f, err := os.OpenFile(device, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	buffer, zeros := make([]byte, importPiece), make([]byte, importPiece)
	for offset := int64(0); offset < size; offset += importPiece {
		if err := ctx.Err(); err != nil {
			return err
		}
		piece := buffer[:min(importPiece, size-offset)]
		if n, err := io.ReadFull(from, piece); err != nil {
			return fmt.Errorf("the stream ends after %d of %d bytes: %w", offset+int64(n), size, err)
		}
		if !bytes.Equal(piece, zeros[:len(piece)]) {
			if _, err := f.WriteAt(piece, offset); err != nil {
				return err
			}
		}
	}
	return f.Sync()
}
