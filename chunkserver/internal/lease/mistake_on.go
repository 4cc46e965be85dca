//go:build invariants

package lease

// Mistakes reports whether this build supports deliberate mistakes.
const Mistakes = true

// made is the mistake of all leaders and followers in this process.
var made Mistake

// Make injects a mistake into the whole process, or none for 0. No peer may be running.
func Make(m Mistake) { made = m }

// Made reports whether the mistake is injected.
func (m Mistake) Made() bool { return made == m }
