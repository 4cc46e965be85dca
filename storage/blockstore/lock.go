package blockstore

// ioLock is a mutex that is held across I/O. Its callers wait on a channel, so a slow disk does not stop the clock of a
// test in virtual time. Its capacity is 1.
type ioLock chan struct{}

func (l ioLock) Lock()   { l <- struct{}{} }
func (l ioLock) Unlock() { <-l }

func (l ioLock) TryLock() bool {
	select {
	case l <- struct{}{}:
		return true
	default:
		return false
	}
}
