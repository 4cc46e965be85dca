package upgrade

import (
	"cmp"
	"encoding/json"
	"maps"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// The states of an upgrade.
const (
	Running  = apistate.UpgradeRunning
	Paused   = apistate.UpgradePaused
	Stopped  = apistate.UpgradeStopped
	Canceled = apistate.UpgradeCanceled
	Done     = apistate.UpgradeDone
)

// The states of a machine, besides Done. Restarting, CatchingUp and Failed are also the phases of a Record.
const (
	Pending    = apistate.UpgradeMachinePending
	Waiting    = apistate.UpgradeMachineWaiting
	Restarting = apistate.UpgradeMachineRestarting
	CatchingUp = apistate.UpgradeMachineCatchingUp
	Failed     = apistate.UpgradeMachineFailed
)

// timeoutDefault is how long a machine may make no progress, unless the administrator chooses another time.
const timeoutDefault = 10 * time.Minute

// Record is an upgrade. The zero value means that there has been none. A stored Record is replaced, never modified.
//
// New fields go at the top level, where the previous release keeps them, even when it starts the next upgrade. No field
// may be omitted when it is empty, because its stored value would then stay.
type Record struct {
	// ID is random. With Attempts, which counts orders and resumptions, it makes the ids of orders unique.
	ID       string `json:"id"`
	Attempts uint64 `json:"attempts"`
	State    string `json:"state"`
	Version  string `json:"version"`
	// AcceptPause and TimeoutSeconds are as in metav1.StartUpgradeRequest.
	AcceptPause    bool   `json:"accept_pause"`
	TimeoutSeconds uint32 `json:"timeout_seconds"`
	// Problem and Remedy are set in the state Stopped.
	Problem string `json:"problem"`
	Remedy  string `json:"remedy"`
	// RemedySteps are the steps of Remedy. Read them with remedySteps.
	RemedySteps apistate.Steps `json:"remedy_steps"`

	// Machine is the id of the current machine, and Phase its state. Both are empty between two machines.
	Machine string `json:"machine"`
	Phase   string `json:"phase"`
	// Order is the id of an order that the current machine may be executing or receiving, or empty.
	Order string `json:"order"`

	// The times are for display. Began and Ended are keyed by machine id.
	StartedUnixMs int64            `json:"started_unix_ms"`
	EndedUnixMs   int64            `json:"ended_unix_ms"`
	Began         map[string]int64 `json:"began_unix_ms"`
	Ended         map[string]int64 `json:"caught_up_unix_ms"`

	// stored has all fields as they were read, including those of other releases.
	stored map[string]json.RawMessage
}

// fields is Record without its methods.
type fields Record

// UnmarshalJSON implements json.Unmarshaler.
func (r *Record) UnmarshalJSON(text []byte) error {
	return cmp.Or(json.Unmarshal(text, (*fields)(r)), json.Unmarshal(text, &r.stored))
}

// MarshalJSON implements json.Marshaler. It keeps the fields that this release does not know.
func (r *Record) MarshalJSON() ([]byte, error) {
	known, err := json.Marshal((*fields)(r))
	if err != nil {
		return nil, err
	}
	var own map[string]json.RawMessage
	if err := json.Unmarshal(known, &own); err != nil {
		return nil, err
	}
	all := map[string]json.RawMessage{}
	maps.Copy(all, r.stored)
	maps.Copy(all, own)
	return json.Marshal(all)
}

// Open reports whether the upgrade has begun and is neither done nor canceled.
func (r *Record) Open() bool { return r.State != "" && r.State != Done && r.State != Canceled }

// Busy reports whether a machine is in a planned restart. That can outlast a pause or a cancellation.
func (r *Record) Busy() bool { return r.Phase != "" && r.Phase != Failed }

func (r *Record) timeout() time.Duration {
	return cmp.Or(time.Duration(r.TimeoutSeconds)*time.Second, timeoutDefault)
}

func (r *Record) setRemedy(remedy action.Remedy) {
	r.RemedySteps = apistate.NewSteps(remedy)
	r.Remedy = r.RemedySteps.Plain()
}

// with returns a modified copy.
func (r *Record) with(change func(*Record)) *Record {
	next := *r
	next.Began, next.Ended = map[string]int64{}, map[string]int64{}
	maps.Copy(next.Began, r.Began)
	maps.Copy(next.Ended, r.Ended)
	change(&next)
	return &next
}
