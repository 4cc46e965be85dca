package metabackup

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"runtime"
	"strings"
	"testing"
	"time"
)

var header = Header{
	Cluster: strings.Repeat("ab", 16), Name: "main", Level: 1, Term: 70, Revision: 1234, Time: time.Date(2026, 12, 22, 10, 11, 10, 0, time.UTC),
}

// file writes n records.
func file(t testing.TB, w io.Writer, n int) {
	t.Helper()
	b, err := NewWriter(w, header)
	for i := 0; err == nil && i < n; i++ {
		err = b.Add(record(i))
	}
	if err = errors.Join(err, b.Close()); err != nil {
		t.Fatal(err)
	}
}

func record(i int) Record {
	return Record{Table: "volume", Key: fmt.Sprintf("%016x", i), Value: json.RawMessage(fmt.Sprintf(`{"id":%d,"name":"<vm & %d>"}`, i, i))}
}

// TestNullValue: release 0.4.0 stores an empty list as null when the seal key is replaced. Its backups are intact.
func TestNullValue(t *testing.T) {
	var out bytes.Buffer
	b, err := NewWriter(&out, header)
	if err != nil {
		t.Fatal(err)
	}
	err = errors.Join(b.Add(Record{Table: "exposed", Key: "1", Value: json.RawMessage("null")}), b.Close())
	if err != nil {
		t.Fatal(err)
	}

	list, err := read(out.Bytes())
	if err != nil || len(list) != 1 || string(list[0].Value) != "null" {
		t.Errorf("%v, %v", list, err)
	}
}

// read returns all records of a file.
func read(b []byte) ([]Record, error) {
	r, err := NewReader(bytes.NewReader(b))
	if err != nil {
		return nil, err
	}
	var out []Record
	for {
		switch rec, err := r.Next(); {
		case errors.Is(err, io.EOF):
			return out, nil
		case err != nil:
			return out, err
		default:
			out = append(out, rec)
		}
	}
}

// same tells whether the records are the first n.
func same(list []Record, n int) error {
	if len(list) != n {
		return fmt.Errorf("%d records, not %d", len(list), n)
	}
	for i, r := range list {
		want := record(i)
		var a, b any
		if json.Unmarshal(r.Value, &a) != nil || json.Unmarshal(want.Value, &b) != nil || fmt.Sprint(a) != fmt.Sprint(b) ||
			r.Table != want.Table || r.Key != want.Key {
			return fmt.Errorf("record %d: %s %s %s", i, r.Table, r.Key, r.Value)
		}
	}
	return nil
}

func TestRoundTrip(t *testing.T) {
	var b bytes.Buffer
	file(t, &b, 20)
	list, err := read(b.Bytes())
	if err = errors.Join(err, same(list, 20)); err != nil {
		t.Fatal(err)
	}
	h, n, err := Check(&b)
	want := header
	want.Magic, want.Format = fileMagic, format
	if h != want || n != 20 || err != nil {
		t.Errorf("%+v %d %v", h, n, err)
	}
}

// TestCut: no part of a file passes for a file.
func TestCut(t *testing.T) {
	var b bytes.Buffer
	file(t, &b, 20)
	var bad *DamagedError
	for n := range b.Len() {
		if _, err := read(b.Bytes()[:n]); !errors.As(err, &bad) {
			t.Fatalf("cut at %d of %d: %v", n, b.Len(), err)
		}
	}
	if _, err := read(b.Bytes()[:b.Len()/2]); !strings.Contains(err.Error(), "truncated") {
		t.Error(err)
	}
	if _, err := read(append(b.Bytes(), 0)); !errors.As(err, &bad) {
		t.Errorf("with a byte more: %v", err)
	}
}

// TestFlipped: a file with another bit is refused. Bits that gzip does not use, such as its time, change no record.
func TestFlipped(t *testing.T) {
	var b bytes.Buffer
	file(t, &b, 20)
	refused, bits := 0, 8
	if testing.Short() {
		bits = 1
	}
	for at := range b.Len() {
		for i := range bits {
			bit := (at + i) % 8
			other := bytes.Clone(b.Bytes())
			other[at] ^= 1 << bit
			list, err := read(other)
			var bad *DamagedError
			var newer *VersionError
			switch {
			case errors.As(err, &bad), errors.As(err, &newer):
				refused++
			case err != nil:
				t.Fatalf("byte %d, bit %d: %v", at, bit, err)
			default:
				if err := same(list, 20); err != nil {
					t.Fatalf("byte %d, bit %d: %v", at, bit, err)
				}
			}
		}
	}
	if all := bits * b.Len(); refused < all-bits*10 { // 10 bytes are gzip's header
		t.Errorf("%d of %d refused", refused, all)
	}
}

// zipped makes a file of lines that no Writer would write.
func zipped(lines ...string) []byte {
	var b bytes.Buffer
	z := gzip.NewWriter(&b)
	_, _ = io.WriteString(z, strings.Join(lines, "\n")+"\n")
	_ = z.Close()
	return b.Bytes()
}

func TestForeignFiles(t *testing.T) {
	const first = `{"ashlar":"records","format":1}`
	for _, c := range []struct {
		name, want string
		file       []byte
	}{
		{"empty", "not a metadata backup", nil},
		{"text", "not a metadata backup", []byte("volumes: 3\n")},
		{"a gzip of something", "not a metadata backup", zipped("volumes: 3")},
		{"a JSON of something", "not a metadata backup", zipped(`{"format":1}`)},
		{"a newer format", "format 2 and this release reads format 1", zipped(`{"ashlar":"records","format":2,"cluster":7}`)},
		{"a line that is no record", "is not a record", zipped(first, `{}`)},
		{"a record without a value", "is not a record", zipped(first, `{"table":"volume","key":"1"}`)},
		{"another checksum", "checksum", zipped(first, `{"count":0,"records_sha256":"00"}`)},
		{"a line without end", "too long", zipped(first, strings.Repeat("x", lineMax+1))},
	} {
		if _, err := read(c.file); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v", c.name, err)
		}
	}
}

// TestDiskError: a disk that fails is not taken for a damaged file.
func TestDiskError(t *testing.T) {
	var b bytes.Buffer
	file(t, &b, 20)
	broken := errors.New("broken disk")
	for _, n := range []int{0, 5, b.Len() / 2} {
		_, _, err := Check(io.MultiReader(bytes.NewReader(b.Bytes()[:n]), failing{broken}))
		if !errors.Is(err, broken) || errors.As(err, new(*DamagedError)) {
			t.Errorf("after %d bytes: %v", n, err)
		}
	}
}

type failing struct{ err error }

func (f failing) Read([]byte) (int, error) { return 0, f.err }

func TestCompare(t *testing.T) {
	old := Header{Term: 5, Revision: 900}
	for _, c := range []struct {
		h    Header
		want int
	}{{old, 0}, {Header{Term: 5, Revision: 901}, 1}, {Header{Term: 6, Revision: 3}, 1}, {Header{Term: 4, Revision: 1000}, -1}} {
		if got := c.h.Compare(old); got != c.want {
			t.Errorf("%+v: %d", c.h, got)
		}
	}
}

// TestMemory writes and reads 100,000 records through a pipe, in less memory than a fifth of them takes.
func TestMemory(t *testing.T) {
	const bytesMax = 6 << 20
	records := 100_000
	if testing.Short() {
		records = 30_000 // still more than bytesMax
	}
	pad := strings.Repeat("0123456789abcdef", 16) // 30 MB in all
	var most uint64
	look := func(i int) {
		if i%(records/5) == 0 {
			var m runtime.MemStats
			runtime.GC()
			runtime.ReadMemStats(&m)
			most = max(most, m.HeapAlloc)
		}
	}
	r, w := io.Pipe()
	done := make(chan error, 1)
	go func() {
		b, err := NewWriter(w, header)
		for i := 0; err == nil && i < records; i++ {
			err = b.Add(Record{Table: "volume", Key: fmt.Sprint(i), Value: json.RawMessage(`"` + pad + `"`)})
		}
		done <- errors.Join(err, b.Close(), w.Close())
	}()
	b, err := NewReader(r)
	n := 0
	for ; err == nil; n++ {
		look(n)
		_, err = b.Next()
	}
	if !errors.Is(err, io.EOF) || n-1 != records {
		t.Errorf("%d records, %v", n-1, err)
	}
	if err := <-done; err != nil {
		t.Error(err)
	}
	if most > bytesMax {
		t.Errorf("%d MiB of memory", most>>20)
	}
}
