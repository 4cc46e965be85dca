package disk

import (
	"errors"
	"fmt"
	"io"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/record"
	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
)

// manifestHead is the number of records that a manifest has before it becomes the current one, so that a crash cannot
// leave them incomplete. The first lists the tables, and only the second has their last sequence number.
const manifestHead = 2

// checkManifest returns *extent.CorruptError if the head of the manifest of the Pebble store in dir is damaged.
//
// Pebble takes any damaged record for the end of the manifest. After the head, that gives an earlier state of the
// index. Within the head, Pebble would restart its sequence numbers: most keys would be invisible at first, and later
// reappear in place of newer ones.
func checkManifest(dir string, fs pebblevfs.FS) error {
	desc, err := pebble.Peek(dir, fs)
	if err != nil || !desc.Exists {
		return nil // pebble.Open reports both
	}
	f, err := fs.Open(desc.ManifestFilename)
	if err != nil {
		return &IOError{Op: "index", Err: err}
	}
	defer f.Close() //nolint:errcheck // only read
	records := record.NewReader(f, 0)
	for n := range manifestHead {
		r, err := records.Next()
		if err == nil {
			_, err = io.Copy(io.Discard, r)
		}
		switch {
		case errors.Is(err, io.EOF), errors.Is(err, record.ErrInvalidChunk), record.IsInvalidRecord(err):
			return &extent.CorruptError{What: fmt.Sprintf("index: record %d of %s", n+1, fs.PathBase(desc.ManifestFilename)), Err: err}
		case err != nil:
			return &IOError{Op: "index", Err: err}
		}
	}
	return nil
}
