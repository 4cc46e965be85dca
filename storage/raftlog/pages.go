package raftlog

import (
	"errors"
	"io"
	"syscall"

	"github.com/ashlar-storage/ashlar/storage/vfs"
)

const (
	// pageSize is the length of a page, in bytes.
	pageSize = vfs.DirectAlign
	// pageWriteMax is the largest size of one write, in bytes.
	pageWriteMax = 1 << 20
	// unreadMax bounds the unreadable pages in one file. With more, the disk is considered failed.
	unreadMax = 64
)

// readPages fills b from the start of a file. Pages that the disk cannot read are zeroed, and their offsets returned in
// unread. They are tried again at the end, because a fault of the whole disk may have passed meanwhile.
func readPages(f vfs.File, b []byte) (unread []int, err error) {
	failed, err := readRange(f, b, 0, nil)
	if err != nil {
		return failed, err
	}

	for _, off := range failed {
		unread, err = readRange(f, b[off:min(off+pageSize, len(b))], off, unread)
		if err != nil {
			return unread, err
		}
	}
	return unread, nil
}

func readRange(f vfs.File, b []byte, off int, unread []int) ([]int, error) {
	_, err := f.ReadAt(b, int64(off))
	switch {
	case err == nil || errors.Is(err, io.EOF):
		return unread, nil
	case !errors.Is(err, syscall.EIO) || len(unread) >= unreadMax:
		return unread, err
	case len(b) <= pageSize:
		clear(b)
		return append(unread, off), nil
	}
	const parts = 64 // so that one bad page in a segment costs only a few failed reads, which can be slow
	step := max(len(b)/parts&^(pageSize-1), pageSize)
	for at := 0; at < len(b); at += step {
		if unread, err = readRange(f, b[at:min(at+step, len(b))], off+at, unread); err != nil {
			return unread, err
		}
	}
	return unread, nil
}

// pageWriter appends to a file in whole pages, bypassing the page cache.
//
//	file    │ page │ page │ pa··0000│
//	                        ▲ the next write starts here and rewrites the page with its old bytes
//
// Through the page cache, a write to part of a large folio would write back the whole folio, several times the
// appended bytes. Full pages are never rewritten.
//
// The zero value has no file. A pageWriter is not safe for concurrent use.
type pageWriter struct {
	// file belongs to the caller and is used when direct I/O is unavailable, in which case direct is nil.
	file, direct vfs.File
	// page is the file offset of buf. The first fill bytes of buf are already in the file.
	page int64
	fill int
	buf  []byte
	// synced is set while all of the file is durable.
	synced bool
}

// open positions the writer at off in file, which the caller has opened under name and keeps open. The file must extend
// to the end of the last page to be written. begun holds the file's bytes from the start of off's page up to off. If
// direct I/O is unavailable, including for lack of a file descriptor, the writer uses file.
func (w *pageWriter) open(fs vfs.FS, name string, file vfs.File, off int64, begun []byte) error {
	direct, err := fs.Open(name, vfs.ReadWrite|vfs.Direct)
	switch {
	case errors.Is(err, syscall.EINVAL) || errors.Is(err, syscall.EOPNOTSUPP) || vfs.IsShortage(err):
		direct = nil
	case err != nil:
		return err
	}
	err = w.close()
	w.file, w.direct = file, direct
	w.synced = false
	w.page = off &^ (pageSize - 1)
	w.fill = len(begun)
	w.grow(pageSize)
	copy(w.buf, begun)
	return err
}

// close detaches the writer from its file, which the caller closes.
func (w *pageWriter) close() (err error) {
	if w.direct != nil {
		err = w.direct.Close()
	}
	w.file, w.direct = nil, nil
	return err
}

// space returns an empty slice with capacity for n bytes, for the next write. Unless they exceed pageWriteMax, it is
// the place to which write would copy them.
func (w *pageWriter) space(n int) []byte {
	w.grow(w.fill + n)
	if w.fill+n > len(w.buf) {
		return make([]byte, 0, n)
	}
	return w.buf[w.fill:w.fill]
}

// write appends p, padded with zeros to a page boundary. If sync is set, the whole file is durable when it returns nil.
// p is borrowed, and is overwritten if it came from space. After an error the writer must be closed.
func (w *pageWriter) write(p []byte, sync bool) error {
	w.grow(w.fill + len(p))
	for len(p) > 0 {
		n := copy(w.buf[w.fill:], p)
		p = p[n:]
		end := w.fill + n
		whole := (end + pageSize - 1) &^ (pageSize - 1)
		clear(w.buf[end:whole])
		if err := w.writePages(w.buf[:whole], sync && len(p) == 0); err != nil {
			return err
		}
		full := end &^ (pageSize - 1)
		w.page += int64(full)
		w.fill = copy(w.buf, w.buf[full:end])
	}
	return nil
}

// grow enlarges the buffer to n bytes, up to pageWriteMax. It preserves the bytes that are already in the file.
func (w *pageWriter) grow(n int) {
	n = min(n, pageWriteMax)
	if n <= len(w.buf) {
		return
	}
	n = min(max(2*len(w.buf), (n+pageSize-1)&^(pageSize-1)), pageWriteMax)
	buf := vfs.Aligned(n)
	copy(buf, w.buf[:min(w.fill, len(w.buf))])
	w.buf = buf
}

// writePages writes whole pages and optionally syncs.
//
// Invariant: a write that makes only itself durable is used only if the rest of the file is durable already.
func (w *pageWriter) writePages(p []byte, sync bool) error {
	write := func(f vfs.File) (err error) {
		switch {
		case sync && w.synced:
			err = vfs.WriteDurable(f, p, w.page)
		case sync:
			err = vfs.WriteSync(f, p, w.page)
		default:
			_, err = f.WriteAt(p, w.page)
		}
		w.synced = sync && err == nil
		return err
	}
	if w.direct != nil {
		err := write(w.direct)
		if !errors.Is(err, syscall.EINVAL) {
			return err
		}
		// Some file systems accept O_DIRECT in open and then reject the write.
		err = w.direct.Close()
		w.direct = nil
		if err != nil {
			return err
		}
	}
	return write(w.file)
}
