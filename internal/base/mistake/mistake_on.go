//go:build invariants

package mistake

// made is the mistake of all stores in this process.
var made Mistake

// Make injects a mistake into the whole process, or none for 0. No store may be in use meanwhile.
func Make(m Mistake) { made = m }

// Made reports whether the mistake is injected.
func (m Mistake) Made() bool { return made == m }
