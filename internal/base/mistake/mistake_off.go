//go:build !invariants

package mistake

// Make does nothing.
func Make(Mistake) {}

// Made returns false.
func (Mistake) Made() bool { return false }
