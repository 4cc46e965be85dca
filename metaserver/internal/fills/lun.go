package fills

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	workerv1 "github.com/ashlar-storage/ashlar/api/worker/v1"
	"github.com/ashlar-storage/ashlar/internal/control/diskid"
	"github.com/ashlar-storage/ashlar/internal/control/sanurl"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/awaited"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// lunsMax bounds the LUNs of one call, whose volumes are created in one transaction.
	lunsMax = 64
	// askMax bounds a call to a worker, which gives the SAN 10 s. askedMax is the number of workers that are tried.
	askMax   = 12 * time.Second
	askedMax = 3
)

// access returns how workers reach a SAN. All of them use one initiator name and one reservation key, which follow from the cluster's id.
func (m *Manager) access(url string, login *metav1.SanLogin) *metav1.SanAccess {
	cluster := m.o.Jobs.Cluster()
	sum := sha256.Sum256([]byte("reservation key " + cluster))
	return &metav1.SanAccess{Url: url, Login: login, Initiator: "iqn.2026-11.dev.ashlar:c." + cluster, Key: binary.BigEndian.Uint64(sum[:]) | 1}
}

// sanCall is a method of workerv1.SanClient.
type sanCall func(workerv1.SanClient, context.Context, *metav1.SanAccess, ...grpc.CallOption) (*metav1.ScanLunsReply, error)

// ask makes a call at a worker, and at another one if that does not reach the SAN.
func (m *Manager) ask(ctx context.Context, call sanCall, url sanurl.URL, login *metav1.SanLogin) (*metav1.ScanLunsReply, error) {
	workers := m.o.Jobs.Workers.Addresses()
	if len(workers) == 0 {
		return nil, errNoWorker
	}
	defer awaited.On(ctx, awaited.Named("the SAN at "+url.Portal))()
	brief, cancel := context.WithTimeout(ctx, askMax)
	defer cancel()

	access := m.access(url.String(), login)
	var reply *metav1.ScanLunsReply
	var failure error
	for _, address := range workers[:min(len(workers), askedMax)] {
		answer, err := m.askWorker(brief, call, address, access)
		if err == nil && (reply == nil || len(answer.GetLuns()) > 0) {
			reply = answer
		}
		failure = cmp.Or(failure, err)
		if len(reply.GetLuns()) > 0 || err != nil && status.Code(err) != codes.Unavailable {
			break
		}
	}
	switch {
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case reply == nil:
		return nil, apierr.New(apierr.Precondition, "%s", status.Convert(failure).Message())
	}
	reply.Initiator = access.GetInitiator()
	return reply, nil
}

func (m *Manager) askWorker(ctx context.Context, call sanCall, address string, access *metav1.SanAccess) (*metav1.ScanLunsReply, error) {
	conn, err := grpc.NewClient("passthrough:///"+address, m.o.Identity.DialOptions(trust.Worker)...)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }() // the call has ended
	return call(workerv1.NewSanClient(conn), ctx, access)
}

// parse parses the URL of a request. With target, it must name a target or a LUN.
func parse(text string, target bool) (sanurl.URL, error) {
	url, err := sanurl.Parse(text)
	switch {
	case err != nil:
		return url, apierr.New(apierr.Invalid, "%v", err)
	case target && url.Target == "":
		return url, apierr.New(apierr.Invalid, "the URL must name a target or a LUN: find them with ashlar volume scan %s", url)
	}
	return url, nil
}

// needing returns a volume that is being filled from the LUN at a URL or from one of its target, or nil. A SAN may have several portals,
// so these do not count.
func (m *Manager) needing(url sanurl.URL) *catalog.VolumeRecord {
	m.w.RLock()
	defer m.w.RUnlock()
	for _, v := range m.o.Catalog.Fills.All() {
		for _, f := range v.Clone.Fills() {
			if f.LUN == nil {
				continue
			}
			own, _ := sanurl.Parse(f.LUN.URL) // it was parsed before it was stored
			if own.Portal = url.Portal; url.Contains(own) {
				return v
			}
		}
	}
	return nil
}

// Scan lists the LUNs of a SAN.
func (m *Manager) Scan(ctx context.Context, r *metav1.ScanLunsRequest) (*metav1.ScanLunsReply, error) {
	url, err := parse(r.GetUrl(), false)
	if err != nil {
		return nil, err
	}
	reply, err := m.ask(ctx, workerv1.SanClient.Scan, url, r.GetLogin())
	for _, lun := range reply.GetLuns() {
		if own, err := sanurl.Parse(lun.GetUrl()); err == nil {
			if v := m.needing(own); v != nil {
				lun.Volume = v.Name
			}
		}
	}
	return reply, err
}

// Release removes the cluster's reservation from LUNs that no fill needs.
func (m *Manager) Release(ctx context.Context, r *metav1.ReleaseLunsRequest) (*metav1.ScanLunsReply, error) {
	url, err := parse(r.GetUrl(), true)
	if err != nil {
		return nil, err
	}
	if v := m.needing(url); v != nil {
		return nil, catalog.FillNeeds(v, "the reservation of "+url.String())
	}
	return m.ask(ctx, workerv1.SanClient.Release, url, r.GetLogin())
}

// CreateFromLUNs reserves LUNs, and creates the volumes that are filled from them. call identifies the call.
func (m *Manager) CreateFromLUNs(ctx context.Context, r *metav1.CreateFromLunsRequest, call string) ([]layout.VolumeID, error) {
	fills := m.o.Catalog.Fills
	if ids := fills.Begun(call); ids != nil {
		return ids, m.o.Catalog.Clones.Await(ctx, ids, call)
	}
	url, err := parse(r.GetUrl(), true)
	if err = cmp.Or(err, m.CheckLevel()); err != nil {
		return nil, err
	}
	if r.GetKeepIdentity() && r.GetNoReservation() {
		return nil, apierr.New(apierr.Invalid, "keeping the identity needs the reservation: without it, a host that still sees the old LUN "+
			"would join it with the new volume, and read old data")
	}

	// All that can be refused is checked before the reservation takes the LUNs away from their hosts.
	q, err := m.request(ctx, workerv1.SanClient.Scan, url, r, call)
	if err == nil {
		err = fills.Check(q)
	}
	if err != nil {
		return nil, err
	}
	if r.GetNoReservation() {
		return fills.Create(ctx, q)
	}
	if q, err = m.request(ctx, workerv1.SanClient.Reserve, url, r, call); err != nil {
		return nil, err
	}
	ids, err := fills.Create(ctx, q)
	if refusal, ok := err.(*apierr.Error); ok && ids == nil { //nolint:errorlint // its text is extended
		return nil, apierr.New(refusal.Kind, "%s. The LUN stays reserved: try again, or release it (ashlar volume scan %s --release)", refusal.Text, url)
	}
	return ids, err
}

// request makes a call that lists LUNs, and returns the request for their volumes.
func (m *Manager) request(ctx context.Context, list sanCall, url sanurl.URL, r *metav1.CreateFromLunsRequest, call string) (*catalog.FillRequest, error) {
	found, err := m.ask(ctx, list, url, r.GetLogin())
	switch luns := len(found.GetLuns()); {
	case err != nil:
		return nil, err
	case len(found.GetProblems()) > 0:
		return nil, apierr.New(apierr.Precondition, "%s", strings.Join(found.GetProblems(), "\n"))
	case luns == 0:
		return nil, apierr.New(apierr.Precondition, "%s has no disk for the initiator %s: allow that name at the SAN", url, found.GetInitiator())
	case luns > lunsMax:
		return nil, apierr.New(apierr.Exhausted, "%s has %d LUNs, and the limit for one command is %d: move them in one by one", url, luns, lunsMax)
	}

	q := &catalog.FillRequest{Call: call, Check: m.CheckStart}
	for _, lun := range found.GetLuns() {
		if err := checkLUN(lun, r); err != nil {
			return nil, err
		}
		source := &snapshots.LUNSource{URL: lun.GetUrl(), Identity: diskid.Stored(lun.GetIdentity()), NoReservation: r.GetNoReservation()}
		if source.SealedLogin, err = m.sealLogin(source.URL, r.GetLogin()); err != nil {
			return nil, err
		}
		spec := catalog.FillSpec{From: snapshots.Origin{
			Name: source.URL, Size: int64(lun.GetSize()), Fill: &snapshots.Fill{LUN: source, StartedUnixMs: time.Now().UnixMilli()},
		}}
		spec.VolumeSpec = catalog.VolumeSpec{Name: r.GetName(), Pool: r.GetPool(), Labels: r.GetLabels(), Reserve: r.Reserve, Geometry: placement.Geometry{
			Size: lun.GetSize(), LogicalBlock: lun.GetLogicalBlock(), ChunkSize: r.GetChunkSize(), StripeUnit: r.GetStripeUnit(), StripeCount: r.GetStripeCount(),
		}}
		if !url.HasLUN {
			spec.Name = fmt.Sprintf("%s-%d", r.GetName(), lun.GetLun())
		}
		if r.GetKeepIdentity() {
			spec.Identity = source.Identity
		}
		q.Volumes = append(q.Volumes, spec)
	}
	return q, nil
}

// checkLUN returns an error if a LUN cannot be moved in as requested.
func checkLUN(lun *metav1.SanLun, r *metav1.CreateFromLunsRequest) error {
	switch keys := lun.GetForeignKeys(); {
	case lun.GetUnusable() != "":
		return apierr.New(apierr.Precondition, "%s cannot be moved in: %s", lun.GetUrl(), lun.GetUnusable())
	case len(keys) > 0:
		return apierr.New(apierr.Precondition, "other hosts are registered with %s (key %#x), and may still be using it: stop them, and "+
			"remove their reservation keys", lun.GetUrl(), slices.Min(keys))
	case r.GetKeepIdentity() && len(lun.GetIdentity().GetDesignators()) == 0:
		return apierr.New(apierr.Precondition, "%s reports no designator, so it has no identity to keep", lun.GetUrl())
	}
	return nil
}
