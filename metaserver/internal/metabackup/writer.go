package metabackup

import (
	"compress/gzip"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
)

// Record is one record of a table.
type Record struct {
	Table string          `json:"table"`
	Key   string          `json:"key"`
	Value json.RawMessage `json:"value"`
}

// trailer is the last line. Header is the SHA-256 of the first line, and Records that of all lines in between, in
// hexadecimal.
type trailer struct {
	Count   int    `json:"count"`
	Header  string `json:"header_sha256"`
	Records string `json:"records_sha256"`
}

// sums are the hashes of the lines that were written or read.
type sums struct {
	header string
	lines  hash.Hash
}

func newSums(header []byte) sums {
	sum := sha256.Sum256(header)
	return sums{header: hex.EncodeToString(sum[:]), lines: sha256.New()}
}

// end returns the last line of a file.
func (s *sums) end(count int) trailer {
	return trailer{Count: count, Header: s.header, Records: hex.EncodeToString(s.lines.Sum(nil))}
}

// Writer writes a backup file.
type Writer struct {
	zip   *gzip.Writer
	sums  sums
	lines *json.Encoder
	count int
}

// NewWriter writes the header, after setting its Magic and Format.
func NewWriter(w io.Writer, h Header) (*Writer, error) {
	z, err := gzip.NewWriterLevel(w, gzip.BestSpeed)
	if err != nil {
		return nil, err
	}
	h.Magic, h.Format = fileMagic, format
	first, err := json.Marshal(h)
	if err != nil {
		return nil, err
	}
	first = append(first, '\n')
	b := &Writer{zip: z, sums: newSums(first)}
	b.lines = json.NewEncoder(io.MultiWriter(z, b.sums.lines))
	_, err = z.Write(first)
	return b, err
}

// Add writes a record.
func (b *Writer) Add(r Record) error {
	if r.Table == "" || len(r.Value) == 0 {
		return errors.New("metabackup: record has no table or no value")
	}
	if n := len(r.Key) + len(r.Value); n > recordMax {
		return fmt.Errorf("metabackup: record %s/%.100s has %d bytes, more than the limit of %d", r.Table, r.Key, n, recordMax)
	}
	b.count++
	return b.lines.Encode(r)
}

// Count is the number of records so far.
func (b *Writer) Count() int { return b.count }

// Content returns a hash of the records so far. It is equal for two files with the same records.
func (b *Writer) Content() [sha256.Size]byte { return [sha256.Size]byte(b.sums.lines.Sum(nil)) }

// Close writes the trailer, without which the file counts as damaged. The underlying writer stays open.
func (b *Writer) Close() error {
	return errors.Join(json.NewEncoder(b.zip).Encode(b.sums.end(b.count)), b.zip.Close())
}
