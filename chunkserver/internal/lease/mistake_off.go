//go:build !invariants

package lease

// Mistakes reports whether this build supports deliberate mistakes.
const Mistakes = false

// Make does nothing.
func Make(Mistake) {}

// Made returns false.
func (Mistake) Made() bool { return false }
