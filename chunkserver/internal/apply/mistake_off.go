//go:build !invariants

package apply

// inheritsAhead is a deliberate bug, which only a build with the tag invariants can have.
const inheritsAhead = false

// InheritAhead does nothing.
func InheritAhead(bool) {}
