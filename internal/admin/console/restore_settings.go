package console

import (
	"fmt"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// warnOfSettings adds a warning for each setting that a restore has not brought back, and reports whether there is one.
func (v *visit) warnOfSettings(settings []*metav1.RecoveryStep) (warned bool) {
	for _, s := range settings {
		if s.GetAction() != "create" {
			v.Warnings = append(v.Warnings, fmt.Sprintf("The restore has started, without the %s of %s: %s.", s.GetKind(), s.GetSubject(), s.GetDetail()))
			warned = true
		}
	}
	return warned
}
