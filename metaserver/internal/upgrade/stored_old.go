package upgrade

import "github.com/ashlar-storage/ashlar/internal/control/apistate"

// remedySteps returns the steps of Remedy, or nil. Releases up to 0.4.0 changed only Remedy, and kept any earlier steps.
func (r *Record) remedySteps() apistate.Steps {
	if r.RemedySteps.Plain() != r.Remedy {
		return nil
	}
	return r.RemedySteps
}
