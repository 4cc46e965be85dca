package backend

import "sync/atomic"

// Countdown returns a function that must be called n times, n >= 1, on any goroutines. The last call calls done.
func Countdown(n int, done func()) func() {
	var left atomic.Int32
	left.Store(int32(n))
	return func() {
		if left.Add(-1) == 0 {
			done()
		}
	}
}
