package raftlog

import (
	"bytes"
	"errors"
	"fmt"
	"io"

	"github.com/ashlar-storage/ashlar/storage/vfs"
)

const (
	// markerBytesMax is how much of the reason is read, in bytes.
	markerBytesMax = 512
	// markerPrefix begins every reason.
	markerPrefix = "raftlog:"
)

// writeMarker writes the note; the directory is to be synced. made tells that there is a file of that name, with or without the reason.
func writeMarker(fs vfs.FS, name string, cause error) (made bool, err error) {
	f, err := fs.Open(name, vfs.CreateMissing)
	if err != nil {
		return false, err
	}
	if _, err = f.WriteAt([]byte(cause.Error()+"\n"), 0); err == nil {
		err = f.Sync()
	}
	return true, errors.Join(err, f.Close())
}

// readMarker returns the reason that was noted; err is why the file can not be read.
func readMarker(fs vfs.FS, name string) (cause, err error) {
	text := make([]byte, markerBytesMax)
	f, err := fs.Open(name, vfs.ReadOnly)
	if err != nil {
		return nil, err
	}
	n, err := f.ReadAt(text, 0)
	if cerr := f.Close(); errors.Is(err, io.EOF) || err == nil {
		err = cerr
	}
	if err != nil {
		return nil, err
	}
	line := bytes.TrimSpace(text[:n])
	if !bytes.HasPrefix(line, []byte(markerPrefix)) {
		return errors.New("the cause could not be noted"), nil
	}
	return fmt.Errorf("%q", line), nil
}
