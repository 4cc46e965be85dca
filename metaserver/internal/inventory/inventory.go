package inventory

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/election"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// Tables of the store.
const (
	machineTable = "inventory"
	pathTable    = "path"
	holderTable  = "holder"
)

// stepEvery is the interval at which changes are stored.
const stepEvery = 250 * time.Millisecond

// Options configure an Inventory.
type Options struct {
	Store       *metastore.Store
	Log         *zap.Logger
	Credentials *auth.Credentials
	// Candidates returns the metaservers that take part in the election.
	Candidates func() []election.Candidate
	// Gateways returns the ids of all gateways, each with whether it may be serving.
	Gateways func() map[uint64]bool
	// Serves reports whether a target has a LUN and allows an initiator.
	Serves func(target, initiator string) bool
	// CandidatesChanged, if not nil, is called when Paths.Candidates may have changed. It must not block.
	CandidatesChanged func()
	// Now is the clock. It defaults to time.Now.
	Now func() time.Time
}

// Inventory holds the machines' reports and the hosts' paths during one term. It is safe for concurrent use.
type Inventory struct {
	Paths    *Paths
	Holders  *Holders
	Refusals Refusals
	Disks    *Disks

	o     Options
	began time.Time
	w     *metastore.Writer

	transfers transfers
	links     links

	mu struct {
		*sync.RWMutex // the Writer's
		// stored, supervisors and orders are keyed by machine id.
		stored      map[string]*Record
		supervisors map[string]*supervisor
		orders      map[string]*metav1.MachineOrder
	}
}

// Begin restarts the time that machines have for their first report. Call it before the term accepts calls.
func (v *Inventory) Begin() { v.began = v.o.Now() }

// Open loads the inventory.
func Open(ctx context.Context, o Options) (*Inventory, error) {
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.CandidatesChanged == nil {
		o.CandidatesChanged = func() {}
	}
	v := &Inventory{o: o, began: o.Now(), w: metastore.NewWriter(o.Store, func() {})}
	v.Disks = newDisks(v)
	v.mu.RWMutex = &v.w.RWMutex
	v.mu.stored = map[string]*Record{}
	v.mu.supervisors = map[string]*supervisor{}
	v.mu.orders, v.Paths = map[string]*metav1.MachineOrder{}, newPaths(o)
	v.Holders = newHolders(o)
	return v, cmp.Or(v.Paths.load(ctx), v.Holders.load(ctx), metastore.LoadAll(ctx, o.Store, machineTable, func(id string, r *Record) error {
		v.mu.stored[id] = r
		return nil
	}))
}

// Run updates the candidates of the paths and calls Step, until ctx is done or the term ends.
func (v *Inventory) Run(ctx context.Context) error {
	var stepped time.Time
	var err error // of the last step that was not skipped
	step := func(ctx context.Context) error {
		v.Paths.updateCandidates()
		if time.Since(stepped) >= v.o.Store.CachePause() {
			err = v.Step(ctx)
			stepped = time.Now()
		}
		return err
	}
	return metastore.Loop{
		Every: stepEvery, Step: step,
		Log: v.o.Log, Failure: "cannot store the state of machines and hosts, retrying",
	}.Run(ctx)
}

// Step stores the changes since the last call, in at most one transaction each for machines, paths and holders.
func (v *Inventory) Step(ctx context.Context) error {
	return errors.Join(v.storeMachines(ctx), v.Paths.store(ctx), v.Holders.store(ctx))
}

// full reports whether a transaction should take no more records. A record has less than half of etcd's limit.
func full(x *metastore.Tx) bool {
	return x.Len() >= metastore.BatchMax || x.Bytes() >= metastore.BytesMax/2
}
