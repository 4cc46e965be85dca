package session

import (
	"runtime"
	"testing"
	"weak"
)

// TestPendingDetach: fences and resets that outlive their session neither wake it nor keep it in memory. They can stay open for as
// long as a copyset has no quorum.
func TestPendingDetach(t *testing.T) {
	for what, begin := range map[string]func(*pendingSet, func(func())){
		"reset": func(s *pendingSet, f func(func())) { s.begin(f) },
		"fence": func(s *pendingSet, f func(func())) { s.fence(1, f) },
	} {
		t.Run(what, func(t *testing.T) {
			woken := 0
			s := &pendingSet{wake: func() { woken++ }}
			var one, other func()
			begin(s, func(done func()) { one = done })
			begin(s, func(done func()) { other = done })
			one()
			s.detach()
			left := weak.Make(s)
			runtime.GC()
			if left.Value() != nil {
				t.Error("what has not ended keeps the session")
			}
			other()
			if woken != 1 {
				t.Errorf("woken %d times, want once: by what ended before", woken)
			}
		})
	}
}
