// Package iolock has a mutex that may be held across I/O.
//
// In virtual time, the clock stands still while a goroutine waits for a sync.Mutex. If the holder is waiting for a slow
// disk, the test then hangs. A wait for this mutex lets the clock advance.
package iolock

import "sync"

// Mutex is used like sync.Mutex. The zero value is unlocked.
type Mutex struct {
	once sync.Once
	held chan struct{}
}

func (m *Mutex) slot() chan struct{} {
	m.once.Do(func() { m.held = make(chan struct{}, 1) })
	return m.held
}

// Lock waits until m is unlocked, and locks it.
func (m *Mutex) Lock() { m.slot() <- struct{}{} }

// TryLock locks m if it is unlocked, and reports whether it was.
func (m *Mutex) TryLock() bool {
	select {
	case m.slot() <- struct{}{}:
		return true
	default:
		return false
	}
}

// Unlock unlocks m. It panics if m is not locked.
func (m *Mutex) Unlock() {
	select {
	case <-m.slot():
	default:
		panic("iolock: unlock of an unlocked mutex")
	}
}
