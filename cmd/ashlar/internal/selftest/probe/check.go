package probe

import "fmt"

// Check is one test of the target. Run returns the finding; an error is a failure, unless it is
// a Skipped.
type Check struct {
	Area, Title string
	Want        string // the expectation of the host
	Advice      string // the consequence or the remedy of a failure
	Writes      bool   // changes data or state of the logical unit
	Run         func(p *Probe) (found string, err error)
}

// SkipError is the error of a check that does not apply.
type SkipError struct{ Why string }

func (s *SkipError) Error() string { return s.Why }

// Skipf returns the error of a check that does not apply.
func Skipf(format string, args ...any) error { return &SkipError{fmt.Sprintf(format, args...)} }
