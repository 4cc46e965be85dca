package metabackup

import (
	"bufio"
	"compress/flate"
	"compress/gzip"
	"encoding/json"
	"errors"
	"io"
)

const (
	// recordMax limits the size of a record, in bytes. etcd's own limit is lower.
	recordMax = 2 << 20
	// lineMax limits the length of a line. JSON may escape one byte of a key as six.
	lineMax = 8 << 20
)

// Reader reads a backup file.
type Reader struct {
	lines  *bufio.Reader
	last   []byte // the last line
	sums   sums
	header Header
	count  int
	done   bool
}

// NewReader reads the header. It returns a *DamagedError for a file that is not a backup, and a *VersionError for one
// with a newer format.
func NewReader(r io.Reader) (*Reader, error) {
	z, err := gzip.NewReader(r)
	if err != nil {
		return nil, noBackup(readError(err))
	}
	b := &Reader{lines: bufio.NewReaderSize(z, 64<<10)}
	line, err := b.line()
	if err != nil {
		return nil, noBackup(err)
	}
	b.sums = newSums(line)
	var first struct { // the other fields of a newer format may be of other types
		Magic  string `json:"ashlar"`
		Format int    `json:"format"`
	}
	switch err := json.Unmarshal(line, &first); {
	case err != nil || first.Magic != fileMagic:
		return nil, noBackup(&DamagedError{Err: err})
	case first.Format != format:
		return nil, &VersionError{Found: first.Format}
	}
	if err := json.Unmarshal(line, &b.header); err != nil {
		return nil, noBackup(&DamagedError{Err: err})
	}
	return b, nil
}

// noBackup turns a *DamagedError in the header into one that says that the file is not a backup. It returns other
// errors unchanged.
func noBackup(err error) error {
	var bad *DamagedError
	if !errors.As(err, &bad) {
		return err
	}
	return &DamagedError{Why: "the file is not a metadata backup", Err: bad.Err}
}

// Header returns the first line.
func (b *Reader) Header() Header { return b.header }

// Next returns the next record, io.EOF after the last record of an intact file, or a *DamagedError.
func (b *Reader) Next() (Record, error) {
	if b.done {
		return Record{}, io.EOF
	}
	line, err := b.line()
	if err != nil {
		return Record{}, err
	}
	var l struct {
		Record
		trailer
	}
	if err := json.Unmarshal(line, &l); err != nil {
		return Record{}, &DamagedError{Why: "the backup is damaged: a line has changed since it was written", Err: err}
	}
	if l.Records != "" {
		return Record{}, b.finish(l.trailer)
	}
	b.sums.lines.Write(line)
	if l.Table == "" || len(l.Value) == 0 { // null is a valid value, such as an empty list
		return Record{}, &DamagedError{Why: "the backup is damaged: a line is not a record"}
	}
	b.count++
	return l.Record, nil
}

// finish verifies the checksums in the trailer, and that nothing follows it.
func (b *Reader) finish(e trailer) error {
	if e != b.sums.end(b.count) {
		return &DamagedError{Why: "the backup is damaged: its checksum is wrong"}
	}
	switch _, err := b.lines.ReadByte(); {
	case err == nil:
		return &DamagedError{Why: "the backup is damaged: it has trailing data"}
	case !errors.Is(err, io.EOF): // gzip has a checksum and a length after the content
		return readError(err)
	}
	b.done = true
	return io.EOF
}

// line reads a line with its newline. The line is valid until the next call.
func (b *Reader) line() ([]byte, error) {
	b.last = b.last[:0]
	for {
		part, err := b.lines.ReadSlice('\n')
		b.last = append(b.last, part...)
		switch {
		case len(b.last) > lineMax:
			return nil, &DamagedError{Why: "the backup is damaged: a line is too long"}
		case err == nil:
			return b.last, nil
		case !errors.Is(err, bufio.ErrBufferFull):
			return nil, readError(err)
		}
	}
}

// readError distinguishes truncated and damaged files from I/O errors.
func readError(err error) error {
	switch {
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return &DamagedError{Why: "the backup is truncated", Err: err}
	case errors.Is(err, gzip.ErrChecksum), errors.Is(err, gzip.ErrHeader), errors.As(err, new(flate.CorruptInputError)):
		return &DamagedError{Why: "the backup is damaged: " + err.Error(), Err: err}
	}
	return err
}

// Check verifies a whole file, and returns its header and number of records.
func Check(r io.Reader) (Header, int, error) {
	b, err := NewReader(r)
	if err != nil {
		return Header{}, 0, err
	}
	for {
		if _, err := b.Next(); errors.Is(err, io.EOF) {
			return b.header, b.count, nil
		} else if err != nil {
			return b.header, b.count, err
		}
	}
}
