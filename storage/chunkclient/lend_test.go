package chunkclient

import (
	"bytes"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestLargeWriteIsLent: a large write is not copied into its batch. If its call ends while it is queued, the caller may
// reuse the data, and the batch is sent unchanged.
func TestLargeWriteIsLent(t *testing.T) {
	for name, end := range map[string]func(*Call){
		"forgotten": func(c *Call) { c.Forget() },
		"expired":   func(c *Call) { c.complete(func(c *Call) { c.Err = errExpired }) },
	} {
		for _, offset := range []uint32{0, 512} {
			l := &streamLink{}
			c := NewCall()
			l.mu.flight = map[uint64]*Call{}
			want := bytes.Repeat([]byte("ashlar!!"), 1<<20/8)
			data := bytes.Clone(want)
			crcs := layout.AppendCRCs(nil, data, int(-offset%layout.BlockSize))
			c.Request = chunkwire.Request{Op: chunkwire.Write, Offset: offset, Length: uint32(len(data)), Data: data, CRCs: crcs}
			l.Start(c)
			end(c)
			clear(data)
			f := l.Next()
			if cap(f.Buf) >= len(data) {
				t.Errorf("%s: the batch takes %d bytes", name, cap(f.Buf))
			}
			var got chunkwire.Requests
			if err := got.Parse(f.Payload(nil)); err != nil || len(got.List) != 1 || !bytes.Equal(got.List[0].Data, want) {
				t.Errorf("%s at %d: other data is sent: %v", name, offset, err)
			}
		}
	}
}
