package health

import (
	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// stoppedRemedy returns the remedy of a stopped upgrade. Releases up to 0.4.0 have stored only its text.
func stoppedRemedy(u *metav1.UpgradeProgress) apistate.Steps {
	if len(u.GetRemedySteps()) == 0 {
		return apistate.Steps{{Text: u.GetRemedy()}}
	}
	return u.GetRemedySteps()
}
