package bucket

import (
	"errors"
	"io"
	"sync"
)

// loan lends a caller's buffer to a goroutine that may outlive the call: one that is stuck in a system call, or the
// one in which net/http sends a request's body. After end, that goroutine cannot touch the buffer.
type loan struct {
	mu    sync.Mutex
	data  []byte
	ended bool
}

var errLoanEnded = errors.New("the call has returned")

// use calls f, which must not block, and keeps the buffer that it returns.
func (l *loan) use(f func(data []byte) []byte) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ended {
		return errLoanEnded
	}
	l.data = f(l.data)
	return nil
}

// ReadAt implements io.ReaderAt.
func (l *loan) ReadAt(p []byte, offset int64) (n int, err error) {
	err = l.use(func(data []byte) []byte {
		n = copy(p, data[offset:])
		return data
	})
	if err == nil && n < len(p) {
		err = io.EOF
	}
	return n, err
}

func (l *loan) end() []byte {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ended = true
	return l.data
}
