package iolock

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestWaitLetsTimePass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m Mutex
		m.Lock()
		if m.TryLock() {
			t.Fatal("the mutex was locked twice")
		}
		began := time.Now()
		time.AfterFunc(time.Second, m.Unlock)
		m.Lock()
		if waited := time.Since(began); waited != time.Second {
			t.Errorf("waited %v", waited)
		}
		m.Unlock()
		if !m.TryLock() {
			t.Error("the mutex is still locked")
		}
	})
}
