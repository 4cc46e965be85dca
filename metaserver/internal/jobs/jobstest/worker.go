// Package jobstest is a fake worker, for tests of the metaserver. It moves no data.
package jobstest

import (
	"cmp"
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// pause is the time between reports, and after a failed call.
const pause = 20 * time.Millisecond

// Node is the part of metav1.NodeClient that a worker uses.
type Node interface {
	ReportWorker(context.Context, *metav1.ReportWorkerRequest, ...grpc.CallOption) (*metav1.ReportWorkerReply, error)
	ClaimWork(context.Context, *metav1.ClaimWorkRequest, ...grpc.CallOption) (*metav1.ClaimWorkReply, error)
	FinishClaim(context.Context, *metav1.FinishClaimRequest, ...grpc.CallOption) (*metav1.FinishClaimReply, error)
}

// Direct is a Node that calls an Engine without gRPC.
type Direct struct{ Engine *jobs.Engine }

// ReportWorker implements Node.
func (d Direct) ReportWorker(_ context.Context, r *metav1.ReportWorkerRequest, _ ...grpc.CallOption) (*metav1.ReportWorkerReply, error) {
	lost, err := d.Engine.Workers.Report(r, "")
	return &metav1.ReportWorkerReply{Lost: lost}, err
}

// ClaimWork implements Node.
func (d Direct) ClaimWork(ctx context.Context, r *metav1.ClaimWorkRequest, _ ...grpc.CallOption) (*metav1.ClaimWorkReply, error) {
	a, err := d.Engine.ClaimWork(ctx, r, "")
	return &metav1.ClaimWorkReply{Assignment: a}, err
}

// FinishClaim implements Node.
func (d Direct) FinishClaim(ctx context.Context, r *metav1.FinishClaimRequest, _ ...grpc.CallOption) (*metav1.FinishClaimReply, error) {
	return &metav1.FinishClaimReply{}, d.Engine.FinishClaim(ctx, r)
}

// Handler does the work of an assignment. ctx is done when the claim is lost. Calls are concurrent.
type Handler func(ctx context.Context, a *metav1.Assignment) (*metav1.WorkResult, *metav1.WorkFailure)

// Start runs a worker until ctx is done or stop is called. stop waits for it. The worker ends like a killed process.
func Start(ctx context.Context, node Node, name string, do Handler) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	w := &worker{
		node: node, do: do, held: map[uint64]context.CancelFunc{},
		id: &metav1.WorkerIdentity{Name: name, Run: rand.Uint64(), Version: "fake", Level: uint32(level.Newest)},
	}
	w.wg.Go(func() { w.report(ctx) })
	w.wg.Go(func() { w.claim(ctx) })
	return func() { cancel(); w.wg.Wait() }
}

type worker struct {
	node Node
	do   Handler
	id   *metav1.WorkerIdentity
	wg   sync.WaitGroup

	mu   sync.Mutex
	held map[uint64]context.CancelFunc
}

func (w *worker) claims() []uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Collect(maps.Keys(w.held))
}

func (w *worker) drop(claims ...uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, id := range claims {
		if cancel := w.held[id]; cancel != nil {
			cancel()
			delete(w.held, id)
		}
	}
}

func (w *worker) report(ctx context.Context) {
	for ctx.Err() == nil {
		r := &metav1.ReportWorkerRequest{Worker: w.id}
		for _, id := range w.claims() {
			r.Claims = append(r.Claims, &metav1.ClaimProgress{Claim: id})
		}
		reply, _ := w.node.ReportWorker(ctx, r) // the next report retries
		w.drop(reply.GetLost()...)
		_ = wait.Sleep(ctx, pause)
	}
}

func (w *worker) claim(ctx context.Context) {
	for ctx.Err() == nil {
		reply, _ := w.node.ClaimWork(ctx, &metav1.ClaimWorkRequest{Worker: w.id, Slices: true, Others: true, Held: w.claims()})
		a := reply.GetAssignment()
		if a == nil {
			_ = wait.Sleep(ctx, pause)
			continue
		}
		in, cancel := context.WithCancel(ctx)
		w.mu.Lock()
		w.held[a.GetClaim()] = cancel
		w.mu.Unlock()
		w.wg.Go(func() {
			defer w.drop(a.GetClaim())
			r := &metav1.FinishClaimRequest{Worker: w.id, Claim: a.GetClaim()}
			r.Result, r.Failure = w.do(in, a)
			for in.Err() == nil {
				if _, err := w.node.FinishClaim(in, r); err == nil {
					return
				}
				_ = wait.Sleep(in, pause)
			}
		})
	}
}

// Repositories keeps manifests and documents in memory. Workers of several clusters can share it. The zero value is
// empty.
type Repositories struct {
	mu  sync.Mutex
	all map[string]*repository
}

type repository struct {
	key     string
	backups []*metav1.VolumeBackup
	// documents has the newest one of each kind and cluster.
	documents map[string]map[string]*metav1.Document
	// owners has the newest owner record of each cluster.
	owners map[string]*metav1.OwnerRecord
}

// Do is a Handler. Each plan has one slice.
func (rs *Repositories) Do(_ context.Context, a *metav1.Assignment) (*metav1.WorkResult, *metav1.WorkFailure) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	url := a.GetAccess().GetUrl()
	key := string(a.GetAccess().GetKey())
	out := &metav1.WorkResult{}
	r := rs.all[url]
	if r == nil && a.GetSpec().GetOpen().GetCreate() && a.GetRepositoryId() == "" {
		r = &repository{key: key, documents: map[string]map[string]*metav1.Document{"metadata": {}, "description": {}}}
		r.owners = map[string]*metav1.OwnerRecord{}
		if rs.all == nil {
			rs.all = map[string]*repository{}
		}
		rs.all[url] = r
		out.Created = true
	}
	switch {
	case r == nil:
		return nil, &metav1.WorkFailure{Kind: metav1.FailureKind_FAILURE_KIND_NO_REPOSITORY, Text: "there is no repository at " + url}
	case r.key != key:
		return nil, &metav1.WorkFailure{Kind: metav1.FailureKind_FAILURE_KIND_WRONG_KEY, Text: "the repository has another key"}
	case a.GetSpec().GetOpen() != nil:
		out.RepositoryId = "id of " + url
	case a.GetStep() == metav1.WorkStep_WORK_STEP_PLAN:
		out.Slices = []*metav1.PlannedSlice{{Bytes: 1 << 20}}
	case a.GetStep() != metav1.WorkStep_WORK_STEP_SLICE:
		r.do(a, out)
	}
	return proto.CloneOf(out), nil
}

func (r *repository) do(a *metav1.Assignment, out *metav1.WorkResult) {
	switch w := a.GetSpec().GetWork().(type) {
	case *metav1.WorkSpec_Backup:
		b := proto.CloneOf(w.Backup.GetBackup())
		b.FinishedUnixMs = time.Now().UnixMilli()
		r.backups = append(slices.DeleteFunc(r.backups, func(old *metav1.VolumeBackup) bool { return proto.Equal(old.GetRef(), b.GetRef()) }), b)
		out.Backups = []*metav1.VolumeBackup{b}
	case *metav1.WorkSpec_Prune:
		r.backups = slices.DeleteFunc(r.backups, func(b *metav1.VolumeBackup) bool {
			ref := b.GetRef()
			return ref.GetCluster() == a.GetCluster() && ref.GetFamily() == w.Prune.GetFamily() && slices.Contains(w.Prune.GetDelete(), ref.GetId())
		})
	case *metav1.WorkSpec_Owner:
		if record := w.Owner.GetCreate(); record.GetNumber() > r.owners[a.GetCluster()].GetNumber() {
			r.owners[a.GetCluster()] = record
		}
		out.Owner = r.owners[a.GetCluster()]
	case *metav1.WorkSpec_Scan:
		out.Backups = r.scan(w.Scan)
	case *metav1.WorkSpec_PutDocument:
		d := w.PutDocument
		r.documents[d.GetKind()][a.GetCluster()] = &metav1.Document{Cluster: a.GetCluster(), Id: d.GetId(), Content: d.GetContent()}
	case *metav1.WorkSpec_GetDocument:
		for cluster, d := range r.documents[w.GetDocument.GetKind()] {
			if cmp.Or(w.GetDocument.GetCluster(), cluster) == cluster {
				out.Documents = append(out.Documents, d)
			}
		}
	}
}

func (r *repository) scan(q *metav1.ScanWork) (out []*metav1.VolumeBackup) {
	slices.SortStableFunc(r.backups, func(a, b *metav1.VolumeBackup) int { return strings.Compare(a.GetRef().GetId(), b.GetRef().GetId()) })
	found := map[string]uint32{}
	for _, b := range slices.Backward(r.backups) {
		ref := b.GetRef()
		family := ref.GetCluster() + "/" + ref.GetFamily()
		switch {
		case cmp.Or(q.GetCluster(), ref.GetCluster()) != ref.GetCluster(), cmp.Or(q.GetId(), ref.GetId()) != ref.GetId():
		case len(q.GetFamilies()) > 0 && !slices.Contains(q.GetFamilies(), ref.GetFamily()):
		case q.GetNewest() == 0 || found[family] < q.GetNewest():
			found[family]++
			out = append(out, b)
		}
	}
	slices.Reverse(out)
	return out
}
