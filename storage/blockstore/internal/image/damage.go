package image

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// placeholderMagic begins the data of a block that is sent as damaged.
const placeholderMagic = "ashlar: damaged block\n"

// rereadsMax is how often a block is read again from the disk before it counts as damaged. The read may have been at fault.
const rereadsMax = 2

// damagedMax limits Receiver.Damaged.
const damagedMax = 1000

// Damaged is a block that a stream cannot read.
type Damaged struct {
	*extent.ChecksumError
	// CRC is the block's checksum in the image. Written and Exact are the result of extent.Leaf.LastWrite.
	CRC     uint32
	Written uint64
	Exact   bool
}

// OnDamagedBlock makes the stream continue at damaged blocks. rescue finds a good copy of the block. If it returns no
// data, the block is sent as damaged. An error ends the stream. OnDamagedBlock must be called before the image is read,
// and not for NextRun.
func (r *Reader) OnDamagedBlock(rescue func(Damaged) ([]byte, error)) { r.rescue = rescue }

// replaceLocked fills dst with a good copy of a damaged block, or with its placeholder.
func (r *Reader) replaceLocked(d Damaged, ent extent.Entry, dst []byte) error {
	e := d.ChecksumError
	if r.rescue == nil {
		return e
	}
	for range rereadsMax {
		e.Err = r.src.File.ReadBlock(ent.Addr, dst)
		if e.Err == nil && extent.Checksum(dst) == ent.CRC {
			return nil
		}
	}
	good, err := r.rescueLocked(d)
	switch {
	case r.closed:
		return ErrClosed
	case err != nil:
		return err
	case good == nil:
		good = placeholder(ent.CRC)
	case len(good) != layout.BlockSize || extent.Checksum(good) != ent.CRC:
		return fmt.Errorf("the copy does not match either: %w", e)
	}
	copy(dst, good)
	return nil
}

// rescueLocked releases the lock while it calls rescue, because Close must not wait for other chunkservers.
func (r *Reader) rescueLocked(d Damaged) ([]byte, error) {
	r.mu.Unlock()
	defer r.mu.Lock()
	return r.rescue(d)
}

// placeholder returns the data that stands for a damaged block with the given checksum. It never has that checksum.
func placeholder(crc uint32) []byte {
	p := make([]byte, layout.BlockSize)
	binary.LittleEndian.PutUint32(p[copy(p, placeholderMagic):], crc)
	if extent.Checksum(p) == crc {
		p[len(p)-1] = 1
	}
	return p
}

// verify checks the blocks of a received run. It records those that were sent as damaged, and reports whether there are any.
func (in *Receiver) verify(r Run) (damaged bool, err error) {
	for i, crc := range r.CRCs {
		data := r.Data[i*layout.BlockSize : (i+1)*layout.BlockSize]
		if extent.Checksum(data) == crc {
			continue
		}
		block := r.First + uint32(i)
		if !bytes.Equal(data, placeholder(crc)) {
			return false, &Error{What: fmt.Sprintf("chunk %v block %d does not match its checksum", r.Chunk, block)}
		}
		damaged = true
		if len(in.Damaged) < damagedMax {
			in.Damaged = append(in.Damaged, &extent.ChecksumError{Copyset: in.staging.Copyset, Chunk: r.Chunk, Block: block})
		}
	}
	return damaged, nil
}
