package heartbeat

import (
	"bytes"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/smallfile"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// history holds the latest mark from a metaserver, which records how far its metadata had advanced. Every heartbeat
// returns the mark, so that a metaserver can detect that its metadata was restored from a backup. In case all daemons
// stop together, the small file HISTORY (magic "ashlarhi", version 1) stores a mark that is at most historyEvery old.
type history struct {
	file   smallfile.File
	mark   atomic.Pointer[[]byte]
	stored []byte
	at     atomic.Pointer[time.Time] // nil: not written by this process
}

const (
	// historyEvery is the minimum interval between writes of the file.
	historyEvery = 10 * time.Second
	// historyMax bounds a mark, in bytes.
	historyMax = 256
)

// open reads the file. An unreadable file counts as missing: the mark is one witness of many, and no reason to keep the
// chunkserver from serving.
func (h *history) open(fs vfs.FS, dir string) {
	h.file = smallfile.File{FS: fs, Dir: dir, Name: "HISTORY", Magic: "ashlarhi", Version: 1}
	b, _ := readSmall(&h.file, -1) // nil after an error
	h.stored = b
	h.mark.Store(&b)
}

// latest returns the latest mark, or nil.
func (h *history) latest() []byte { return *h.mark.Load() }

// update records a mark, and reports whether the file is due to be written.
func (h *history) update(mark []byte) bool {
	if len(mark) == 0 || len(mark) > historyMax {
		return false
	}
	h.mark.Store(&mark)
	return h.due()
}

func (h *history) due() bool {
	at := h.at.Load()
	return at == nil || time.Since(*at) >= historyEvery
}

// persist writes the file if that is due. Only one goroutine may call it.
func (h *history) persist() error {
	mark := h.latest()
	if !h.due() || bytes.Equal(mark, h.stored) {
		return nil
	}
	if err := storing("history", h.file.Replace(mark)); err != nil {
		return err
	}
	h.stored = mark
	h.at.Store(new(time.Now()))
	return nil
}
