package metarpc

import (
	"cmp"
	"context"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// adminServer serves the service Admin. Its methods are in one file for each kind of object.
type adminServer struct {
	metav1.UnimplementedAdminServer
	s *Server
	// readers outlives terms.
	readers auditedReaders
}

// view returns the state from which the answers about volumes and targets are made.
func (s *Server) view(ctx context.Context) *clusterview.View {
	t := termOf(ctx)
	return clusterview.New(t.Topology.View(), t.Catalog.View(), s.o.StartGrace)
}

// viewOf is view for an answer about a few volumes. Its cost hardly grows with the number of the others.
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
	pending, werr := t.Exports.await(ctx, t.Topology, until)
	return pending, cmp.Or(err, werr)
}
