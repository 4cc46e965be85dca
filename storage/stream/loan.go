package stream

import (
	"bytes"
	"sync"
)

// Loan is memory that a frame sends without copying it, and that its owner can take back at any time.
type Loan struct {
	// mu is held while the stream reads data, for at most one series of non-blocking system calls.
	mu sync.Mutex
	// data is the owner's memory, or its copy after End. It is nil once the frame no longer needs it.
	data  []byte
	ended bool
	// lent and piece are the positions of data in Frame.lent and among the pieces of the finished frame.
	lent, piece int
}

// Borrow appends p to the encoding. p must not change until End is called on the result. Only a frame's first loan
// avoids a copy; for later ones, Borrow copies p and returns nil.
func (f *Frame) Borrow(p []byte) *Loan {
	if f.loan != nil || len(p) == 0 {
		f.Buf = append(f.Buf, p...)
		return nil
	}
	f.loan = &Loan{data: p, lent: len(f.lent)}
	f.Lend(p)
	return f.loan
}

// End returns the memory to its owner. If the frame has yet to be sent, it continues with a copy. End does not wait for
// the network. It may be called from any goroutine, more than once, and on nil.
func (l *Loan) End() {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.ended {
		l.data = bytes.Clone(l.data)
		l.ended = true
	}
}

// drop records that the frame was sent or discarded.
func (l *Loan) drop() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.data = nil
}
