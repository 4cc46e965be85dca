package jobs

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Outcome is how a job has ended.
type Outcome string

// The outcomes. A job that is waiting or running has the empty one.
const (
	Done     Outcome = apistate.JobDone
	Failed   Outcome = apistate.JobFailed
	Canceled Outcome = apistate.JobCanceled
)

// Job is the record of a job. The Engine never modifies a Job that it has returned, and neither may the caller.
type Job struct {
	// Kind is the name of a registered Kind, and Repository the name of a repository.
	Kind       string `json:"kind"`
	Repository string `json:"repository"`
	// Backup is the id of the backup that the job writes or reads, if any.
	Backup string `json:"backup,omitempty"`
	// Parts has at most PartsMax entries.
	Parts []Part `json:"parts"`
	// Data belongs to the Kind. The whole record may have 512 KiB.
	Data json.RawMessage `json:"data,omitempty"`
	// Call identifies the administrative call that started the job, for Engine.ByCall.
	Call string `json:"call,omitempty"`
	// SkipDamage means that the job writes zeroes in place of damaged data, and shows the ranges. ZeroLost keeps such volumes.
	SkipDamage bool `json:"skip_damage,omitempty"`
	ZeroLost   bool `json:"zero_lost,omitempty"`

	// The Engine sets the remaining fields.

	ID            uint64 `json:"id"`
	StartedUnixMs int64  `json:"started_unix_ms"`
	// Prepared is set once Kind.Prepare has succeeded. No worker has seen a job without it, unless Restored is set.
	Prepared bool    `json:"prepared,omitempty"`
	Outcome  Outcome `json:"outcome,omitempty"`
	// Error is why the job failed. Failure is its kind if a worker reported it, and FailedPart the index of that part.
	Error      string             `json:"error,omitempty"`
	Failure    metav1.FailureKind `json:"failure,omitempty"`
	FailedPart int                `json:"failed_part,omitempty"`
	// Restored means that the job failed because the metadata was restored. It may have gone on in the lost history, and
	// even succeeded, so End must neither delete objects nor make a volume usable.
	Restored bool `json:"restored,omitempty"`
}

// Part is the share of one volume or family in a job.
type Part struct {
	// Volume is the name of the volume, for display. VolumeID is 0 if the volume is not in this cluster.
	Volume   string          `json:"volume,omitempty"`
	VolumeID layout.VolumeID `json:"volume_id,omitempty"`
	// Key, if not empty, excludes other jobs: jobs with the same key run one at a time, in the order of their ids.
	Key string `json:"key,omitempty"`
	// Data belongs to the Kind.
	Data json.RawMessage `json:"data,omitempty"`
}

// FamilyKey returns the Part.Key of the jobs that write to a family in a repository.
func FamilyKey(repository, family string) string { return repository + "/" + family }

// Steps says which steps the parts of a job have.
type Steps uint8

const (
	// Single parts have one step. They are independent: each waits only for its own key, and releases it when it is done.
	// Prepare therefore does not wait for any key.
	Single Steps = iota + 1
	// Sliced parts have a plan and slices. The job waits for the keys of all parts, and holds them until it is closed.
	Sliced
	// SlicedAndFinished is like Sliced, with a last step for each part after all slices of the job.
	SlicedAndFinished
)

// Kind defines a kind of job. Its functions are called without any lock or turn, and may use the Writer. Their context
// has no audit entry and no call name. They may be called again after a failover, even if they succeeded. Prepare and
// Spec have returned before End is called.
//
// If Prepare or Spec returns an *apierr.Error, the job fails with its text. An error from Wait is shown and retried
// without a limit. Any other error is retried with backoff, like a temporary failure of a worker.
type Kind struct {
	Name  string
	Steps Steps
	// Writes means that the job needs a writable repository.
	Writes bool
	// Prepare is called before the first claim, when the job has its keys. It may call Engine.Change. It may be nil.
	Prepare func(ctx context.Context, j *Job) error
	// Spec returns the work of a claim. Calls can be concurrent. It should return within a second.
	Spec func(ctx context.Context, c Claim) (*metav1.WorkSpec, error)
	// End is called when the job has an outcome, until it returns nil. results has an entry for each part: the result of
	// its single or finishing step, or nil. End may call Engine.Close in its last transaction; otherwise the Engine closes
	// the job afterwards. Workers may still be running the job's lost claims. End may be nil.
	End func(ctx context.Context, j *Job, results []*metav1.WorkResult) error
	// Patience is how long a job may fail without any progress before it is given up. The default is 30 minutes.
	Patience time.Duration
	// KeepsSlices lifts that limit once the job has finished a slice with data, which would be lost with the job.
	KeepsSlices bool
	// Restart may return new Data for a job that is about to fail. Its steps are then discarded, and it is prepared again.
	// Unlike the other functions, it is called with the Engine's lock. It may be nil.
	Restart func(j *Job, failure metav1.FailureKind) json.RawMessage
	// Yields means that later jobs do not wait for the keys of this kind, unless they yield too.
	Yields bool
}

// Claim is one step of a job that is being assigned to a worker.
type Claim struct {
	// ID is never reused.
	ID  uint64
	Job *Job
	// Part is an index into Job.Parts.
	Part  int
	Step  metav1.WorkStep
	Slice uint32
	// Retry means that the job has failed since its last progress.
	Retry bool
	// Worker is the name of the worker.
	Worker string
}

// waitError is the error that Wait returns.
type waitError struct{ reason string }

func (e *waitError) Error() string { return e.reason }

// Wait returns the error with which a function of a Kind asks to be called again soon. The job shows the reason.
func Wait(format string, args ...any) error { return &waitError{fmt.Sprintf(format, args...)} }
