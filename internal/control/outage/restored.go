package outage

import (
	"cmp"
	"fmt"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
)

// followsRestore reports whether the quorum lacks a member because a machine was restored to an earlier state.
func (f *Facts) followsRestore() bool {
	return f.Etcd != nil && f.Etcd.Needed > 0 && len(f.Etcd.Restored)+len(f.Etcd.Diverged) > 0
}

// afterRestore returns the incident of such an outage.
func (f *Facts) afterRestore() *metav1.Incident {
	e := f.Etcd
	restored := cmp.Or(list(slices.Sorted(slices.Values(e.Restored))), "a machine")
	verb := "was"
	if len(e.Restored) > 1 {
		verb = "were"
	}
	title := fmt.Sprintf("The cluster has no quorum: %s %s restored to an earlier state", restored, verb)

	cause := fmt.Sprintf("The metadata on %s is an older copy, as from a backup or a VM snapshot. "+
		"It does not count for the quorum, because hosts could get outdated data.", restored)
	if len(e.Diverged) > 0 {
		sides := slices.Sorted(slices.Values(append([]string{e.Survivor}, e.Diverged...)))
		cause += fmt.Sprintf(" It was in use before that could be noticed, so %s have different metadata.", list(sides))
	}
	return newIncident(title, cause+" "+f.text(), f.impact(), f.stepsAfterRestore())
}

// stepsAfterRestore returns what to do. The first step loses nothing.
func (f *Facts) stepsAfterRestore() action.Remedy {
	e := f.Etcd
	survivor := e.Survivor
	// excluded is the machine with the best metadata that does not count.
	excluded := cmp.Or(firstName(e.Diverged), firstName(e.Restored))
	restart := action.Join(f.restart(), " ")
	if survivor == "" {
		return action.Remedy{
			action.Format("%s Newer metadata may be there.", restart),
			action.Format("Only if no machine with newer metadata returns, run %s as root on %s, which continues from the older copy (%s).",
				action.Recover.On(excluded), excluded, action.Manual("docs/disaster-recovery.md")).If(action.Lost),
		}
	}

	quorumCanReturn := len(e.Missing) >= e.Needed
	if quorumCanReturn {
		harmless := action.Format("%s The cluster then replaces the older copy and resumes by itself, and no data is lost.", restart)
		return slices.Concat(action.Remedy{harmless}, stepsWithoutMachine(survivor), action.Remedy{salvageStep()})
	}

	harmless := action.Words("Leave the machines running, and restore no further one: their disks still have the volumes.")
	if len(e.Missing) > 0 {
		harmless = action.Format("%s Newer metadata may be there.", restart)
	}

	// Two histories have no order, and the one with more entries may be that of a side that served no host.
	return action.Remedy{
		harmless,
		action.Format("If %s was running when hosts last wrote, run %s as root on %s (%s). The other machines then get the metadata from there.",
			survivor, action.Recover.On(survivor), survivor, action.Manual("docs/disaster-recovery.md")).If(action.Checked),
		action.Format("Otherwise %s lacks the changes of that time. Run %s there, then %s as root on %s, and then %s on %s.",
			survivor, action.StopService, action.Recover.On(excluded), excluded, action.StartService, survivor).If(action.Otherwise),
	}
}

// firstName returns the first of some names in alphabetical order, or "".
func firstName(names []string) string {
	if len(names) == 0 {
		return ""
	}
	return slices.Min(names)
}
