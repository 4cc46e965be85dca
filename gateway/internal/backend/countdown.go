package backend

import "sync/atomic"

// After returns a function that is to be called n times, at least once, on any goroutine. The last call calls done.
func After(n int, done func()) func() {
	var left atomic.Int32
	left.Store(int32(n))
	return func() {
		if left.Add(-1) == 0 {
			done()
		}
	}
}
