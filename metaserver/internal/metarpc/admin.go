package metarpc

import (
	"cmp"
	"context"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshotrpc"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// adminServer serves the command line. Each part has the calls about one kind of thing.
type adminServer struct {
	volumeCalls
	*snapshotrpc.Server
	targetCalls
	topologyCalls
	clusterCalls
	unknownCalls
}

func newAdmin(s *Server) *adminServer {
	return &adminServer{
		volumeCalls: volumeCalls{s}, targetCalls: targetCalls{s}, topologyCalls: topologyCalls{s}, clusterCalls: clusterCalls{s},
		Server: &snapshotrpc.Server{Term: s.snapshotTerm},
	}
}

// unknownCalls refuses the calls of a later release.
type unknownCalls struct {
	metav1.UnimplementedAdminServer
}

// view returns the state from which the answers about volumes and targets are made.
func (s *Server) view(ctx context.Context) *clusterview.View {
	t := termOf(ctx)
	return clusterview.New(t.Topology.View(), t.Catalog.View(), s.o.StartGrace)
}

// viewOf is picture for an answer about a few volumes. Its cost hardly grows with the number of the others.
func (s *Server) viewOf(ctx context.Context, ids ...layout.VolumeID) *clusterview.View {
	t := termOf(ctx)
	return clusterview.New(t.Topology.View(), t.Catalog.ViewOf(ids...), s.o.StartGrace)
}

// confirmed changes exports by f. It waits until all gateways use the change, and returns the gateways that do not. A
// NotFound error of f may come from a removal by an earlier attempt whose answer was lost. So confirmed waits then
// too.
func confirmed(ctx context.Context, f func(*catalog.Catalog) error) ([]string, error) {
	t, until := termOf(ctx), time.Now().Add(confirmMax)
	err := f(t.Catalog)
	if alreadyApplied(ctx, err) {
		err = nil
	}
	if err != nil && !apierr.Is(err, apierr.NotFound) {
		return nil, err
	}
	pending, werr := t.Exports.Await(ctx, t.Topology, until)
	return pending, cmp.Or(err, werr)
}
