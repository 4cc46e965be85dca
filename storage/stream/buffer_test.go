package stream

import (
	"bytes"
	"testing"
	"time"
)

// TestReadBufferGrows: an idle stream has a short read buffer. It grows with the first batch that does not fit, and a stream
// with a limit on delays has the full one from the start.
func TestReadBufferGrows(t *testing.T) {
	for _, late := range []time.Duration{0, patience} {
		a, b := pair(t)
		sender, receiver := conn(t, a), conn(t, b)
		receiver.late = late
		source := &lines{}
		ended := make(chan error)
		go func() { ended <- sender.Run(t.Context(), source, func([]byte) error { return nil }, nil) }()

		for _, size := range []int{100, 100, 2 * idleReadSize, 100} {
			want := max(len(receiver.in.buf), idleReadSize)
			if late > 0 || size > idleReadSize {
				want = readSize
			}
			batch := bytes.Repeat([]byte{byte(size)}, size)
			source.put(batch)
			sender.Wake()
			got, err := receiver.recv()
			if err != nil || !bytes.Equal(got, batch) || len(receiver.in.buf) != want {
				t.Errorf("limit %v, batch of %d bytes: got %d, %v, in a buffer of %d, want %d", late, size, len(got), err, len(receiver.in.buf), want)
			}
		}
		sender.Close()
		<-ended
	}
}
