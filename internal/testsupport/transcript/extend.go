package transcript

import (
	"fmt"
	"strings"
	"testing"
)

// These methods are for packages that register verbs of their own.

// TB returns the test that runs the script.
func (s *Script) TB() testing.TB { return s.t }

// Has reports whether there is a cluster with the given name.
func (s *Script) Has(name string) bool {
	_, err := s.findSite(name)
	return err == nil
}

// Try runs a step without recording it, for example as a part of another one.
func (s *Script) Try(line string) Result {
	s.t.Helper()
	return s.run(line, "")
}

// Record records a step that must print nothing, without running it.
func (s *Script) Record(line string) {
	fmt.Fprintf(&s.record, "%s\n----\n\n", strings.ReplaceAll(line, s.Dir, "$DIR"))
}
