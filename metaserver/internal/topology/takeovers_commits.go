package topology

import (
	"slices"
	"time"
)

// inFlightFor is how long after a leader has reported an entry as committed a learner may lack it, and still become a voter.
const inFlightFor = time.Second

// recentCommits has the commit indexes that a copyset's leader has reported within inFlightFor, oldest first.
type recentCommits []reportedCommit

type reportedCommit struct {
	index uint64
	at    time.Time
}

func (r *recentCommits) add(index uint64, now time.Time) {
	*r = slices.DeleteFunc(*r, func(c reportedCommit) bool { return now.Sub(c.at) > inFlightFor || c.index > index })
	*r = append(*r, reportedCommit{index, now})
}

// rise returns placement.PairState.JustCommitted.
func (r *recentCommits) rise(now time.Time) uint64 {
	for _, c := range *r {
		if now.Sub(c.at) <= inFlightFor {
			return (*r)[len(*r)-1].index - c.index
		}
	}
	return 0
}
