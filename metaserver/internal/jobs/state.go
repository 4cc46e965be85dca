package jobs

import (
	"context"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
)

// Retries.
const (
	defaultPatience = 30 * time.Minute
	// failuresMin is how often a job must have failed before it is given up, however long that took.
	failuresMin = 5
	// pauseMin and pauseMax bound the backoff after a failure. waitPause follows an error from Wait.
	pauseMin, pauseMax = time.Second, time.Minute
	waitPause          = 200 * time.Millisecond
)

// backoff delays the attempt after a failure.
type backoff struct {
	pause time.Duration
	until time.Time
}

func (b backoff) next(now time.Time) backoff {
	pause := min(max(2*b.pause, pauseMin), pauseMax)
	return backoff{pause, now.Add(pause)}
}

// progress is the amount of work done, as in metav1.Job.
type progress struct {
	Done        uint64 `json:"done"`
	Transferred uint64 `json:"transferred"`
}

func (p progress) atLeast(o progress) progress {
	return progress{max(p.Done, o.Done), max(p.Transferred, o.Transferred)}
}

// state is a job in memory. The Engine's lock guards it.
type state struct {
	job    *Job
	parts  []part
	claims map[uint64]*claim
	// total is the sum of the planned slices. finished counts the finished steps, and stored is the last stored progress,
	// which includes claims.
	total            uint64
	finished, stored progress
	// lastClaim is the id of the job's last claim in this term.
	lastClaim uint64

	// renewed means that the ownership of the repository was renewed for the job's last steps.
	renewed bool

	// stopHook cancels the renewal, or the call of Prepare or End, that is in progress, if any.
	// specs counts the calls of Spec.
	stopHook context.CancelFunc
	specs    int
	// verdict is the outcome that has yet to be stored, if any.
	verdict verdict

	// retry delays the functions of the Kind, and avoid the claims of single workers.
	retry backoff
	avoid map[string]backoff
	// declined has the workers that did not find the repository.
	declined map[string]bool
	// reassigned counts how often steps were taken from stalled workers. Steps that ran at the same time count once.
	reassigned int
	// waiting is the reason from Wait. failures counts the failures since the last progress; the first was at failing, and
	// the last had the text lastError.
	waiting   string
	failures  int
	failing   time.Time
	lastError string
}

// part is the state of a Part.
type part struct {
	planned bool
	plan    []byte
	// left has the sizes of the unfinished slices, and queue those of them that are not claimed.
	left  map[uint32]uint64
	queue []uint32
	// slices has the results of the finished slices, and sliceBytes their total size.
	slices     map[uint32][]byte
	sliceBytes int
	// claimed is set while a step other than a slice is claimed.
	claimed bool
	// One of result and failure is set after the single or finishing step.
	result  *metav1.WorkResult
	failure *metav1.WorkFailure
	// damage is what the finished steps have found, or nil. It is replaced, never modified.
	damage *metav1.BackupDamage
}

func (p *part) ended() bool { return p.result != nil || p.failure != nil }

func newState(j *Job) *state {
	return &state{job: j, parts: make([]part, len(j.Parts)), claims: map[uint64]*claim{}, avoid: map[string]backoff{}}
}

// progressed forgets the failures.
func (s *state) progressed() {
	s.failures = 0
	s.lastError = ""
	s.waiting = ""
}

// failed counts a temporary failure, and gives the job up if it has made no progress for too long.
func (s *state) failed(v verdict, now time.Time, patience time.Duration) {
	s.failures++
	if s.failures == 1 {
		s.failing = now
	}
	s.lastError = v.text
	s.waiting = ""
	if s.failures >= failuresMin && now.Sub(s.failing) >= patience {
		s.giveUp(v, patience)
	}
}

func (s *state) giveUp(v verdict, patience time.Duration) {
	v.text = "no progress for " + events.Lasted(patience) + ": " + v.text
	s.fail(v)
}

// fail sets the outcome Failed, which Run stores.
func (s *state) fail(v verdict) {
	v.outcome = Failed
	if s.verdict.outcome == "" {
		s.verdict = v
	}
}

// planned reports whether all parts have a plan.
func (s *state) planned() bool {
	for i := range s.parts {
		if !s.parts[i].planned {
			return false
		}
	}
	return true
}

// sliced reports whether all slices of the job are done.
func (s *state) sliced() bool {
	for i := range s.parts {
		if p := &s.parts[i]; !p.planned || len(p.left) > 0 {
			return false
		}
	}
	return true
}

// outcome returns the outcome that a job without a stored one has reached, if any.
func (s *state) outcome(k *Kind) verdict {
	switch {
	case s.verdict.outcome != "" || !s.job.Prepared:
		return s.verdict
	case k.Steps == Sliced && s.sliced():
		return s.slicedVerdict()
	}
	v := verdict{outcome: Done}
	for i := range s.parts {
		p := &s.parts[i]
		if !p.ended() {
			return verdict{}
		}
		if p.failure != nil && v.outcome == Done {
			v = verdict{outcome: Failed, text: p.failure.GetText(), failure: p.failure.GetKind(), part: i}
		}
	}
	return v
}

// live returns the progress including that of the claims.
func (s *state) live() progress {
	p := s.finished
	for _, c := range s.claims {
		p.Done += c.progress.Done
		p.Transferred += c.progress.Transferred
	}
	return p.atLeast(s.stored)
}

// wantedKey is a Part.Key, and whether the kind that wants it yields.
type wantedKey struct {
	key    string
	yields bool
}

// holderLocked returns the job that may use a key: the oldest that needs it. A job that yields counts only for others
// that do.
func (e *Engine) holderLocked(key wantedKey) uint64 {
	if e.mu.holders == nil {
		e.mu.holders = map[wantedKey]uint64{}
		for _, s := range slices.Backward(e.mu.jobs) {
			k := e.kinds[s.job.Kind]
			for i, p := range s.job.Parts {
				released := k != nil && k.Steps == Single && len(s.parts) > 1 && s.parts[i].ended()
				if p.Key != "" && !released {
					e.mu.holders[wantedKey{p.Key, true}] = s.job.ID
					e.mu.holders[wantedKey{p.Key, e.yields(s.job)}] = s.job.ID
				}
			}
		}
	}
	return e.mu.holders[key]
}

func (e *Engine) yields(j *Job) bool { return e.kinds[j.Kind] != nil && e.kinds[j.Kind].Yields }

// partBlockerLocked returns the id of the earlier job for which a part waits, or 0.
func (e *Engine) partBlockerLocked(s *state, part int) uint64 {
	if id := e.holderLocked(wantedKey{s.job.Parts[part].Key, e.yields(s.job)}); id < s.job.ID {
		return id
	}
	return 0
}

// blockerLocked returns the id of an earlier job for which a part of s waits, or 0.
func (e *Engine) blockerLocked(s *state) uint64 {
	for i := range s.parts {
		if id := e.partBlockerLocked(s, i); id != 0 {
			return id
		}
	}
	return 0
}
