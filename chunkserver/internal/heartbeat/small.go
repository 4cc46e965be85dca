package heartbeat

import (
	"encoding/binary"
	"fmt"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/smallfile"
)

// readSmall returns the record of a small file, nil when there is no file. A record has size bytes, unless that is negative.
func readSmall(f *smallfile.File, size int) ([]byte, error) {
	b, err := f.Read()
	if err == nil && b != nil && size >= 0 && len(b) != size {
		err = &smallfile.DamagedError{Path: f.Dir + "/" + f.Name}
	}
	if err != nil {
		return nil, fmt.Errorf("chunkserver: %w", err)
	}
	return b, nil
}

// readNumber returns the number in a small file (8 bytes, little endian), or none if there is no file.
func readNumber(f *smallfile.File, none uint64) (uint64, error) {
	b, err := readSmall(f, 8)
	if err != nil || b == nil {
		return none, err
	}
	return binary.LittleEndian.Uint64(b), nil
}

// storeNumber writes a number for readNumber.
func storeNumber(f *smallfile.File, name string, n uint64) error {
	return storing(name, f.Replace(binary.LittleEndian.AppendUint64(nil, n)))
}

func storing(name string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("chunkserver: %s: %w", name, err)
}
