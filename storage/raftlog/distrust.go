package raftlog

import (
	"bytes"
	"errors"
	"fmt"
	"io"

	"github.com/ashlar-storage/ashlar/storage/vfs"
)

const (
	// markerBytesMax is how much of the marker file is read, in bytes.
	markerBytesMax = 512
	// markerPrefix is the prefix of every valid cause.
	markerPrefix = "raftlog:"
)

// writeMarker writes the file that prevents the log from being opened again. Its name alone has that effect; its one
// line gives the cause. made reports whether the file exists, with or without the cause. The caller syncs the
// directory.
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

// readMarker returns the cause recorded in the marker file, or err if the file cannot be read.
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
		return errors.New("the cause could not be recorded"), nil
	}
	return fmt.Errorf("%q", line), nil
}
