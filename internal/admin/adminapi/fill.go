package adminapi

import (
	"fmt"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// FillState returns the state of a fill as one word.
func FillState(f *metav1.Fill) string {
	return strings.ToLower(strings.TrimPrefix(f.GetState().String(), "FILL_STATE_"))
}

// FillSource names the source of a fill.
func FillSource(f *metav1.Fill) string {
	switch {
	case f.GetRepository() != "":
		return fmt.Sprintf("backup %s in %s", f.GetSource(), f.GetRepository())
	case f.GetKind() == "lun":
		return f.GetSource()
	}
	return f.GetKind() + " " + f.GetSource()
}

// FillPercent returns the progress of a fill. It stays below 100, because the fill has not ended.
func FillPercent(f *metav1.Fill) int {
	return int(min(100*float64(f.GetDone())/float64(max(f.GetTotal(), 1)), 99))
}

// FillProgress describes the progress of a fill and the time that is left, as far as they are known. It may return "".
func FillProgress(f *metav1.Fill) string {
	var parts []string
	if f.GetTotal() > 0 {
		parts = append(parts, fmt.Sprintf("%s of %s (%d %%)", format.RoundedSize(f.GetDone()), format.RoundedSize(f.GetTotal()), FillPercent(f)))
	} else if f.GetDone() > 0 {
		parts = append(parts, format.RoundedSize(f.GetDone())+" so far")
	}
	if f.GetLeftMs() > 0 && f.GetState() == metav1.FillState_FILL_STATE_RUNNING {
		parts = append(parts, "about "+format.TimeLeft(max(f.GetLeftMs()/1000, 1))+" left")
	}
	return strings.Join(parts, ", ")
}
