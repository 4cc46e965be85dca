//go:build invariants

package apply

// inheritsAhead is a deliberate bug: entries read blocks that are ahead from the bases of their volumes.
var inheritsAhead bool

// InheritAhead turns that bug on or off for the whole process, so that a simulation can prove that it finds it. No
// applier may run meanwhile.
func InheritAhead(on bool) { inheritsAhead = on }
