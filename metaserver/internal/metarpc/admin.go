package metarpc

import (
	"cmp"
	"context"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// adminServer serves the Admin service. Its methods are in one file per kind of object.
type adminServer struct {
	metav1.UnimplementedAdminServer
	s *Server
	// readers outlives terms.
	readers auditedReaders
}

// view returns the cluster view from which responses about volumes and targets are built.
func (s *Server) view(ctx context.Context) *clusterview.View {
	t := termOf(ctx)
	return clusterview.New(t.Topology.View(), t.Catalog.View(), s.o.StartGrace).WithInventory(t.Inventory, s.o.Candidates).
		WithMaintenance(t.Maintenance, t.EtcdMembers)
}

// viewOf is like view, for a response about a few volumes. Its cost hardly grows with the number of other volumes.
func (s *Server) viewOf(ctx context.Context, ids ...layout.VolumeID) *clusterview.View {
	return s.viewWith(ctx, termOf(ctx).Catalog.ViewOf(ids...))
}

// viewWith is like view, for a part of the catalog.
func (s *Server) viewWith(ctx context.Context, volumes *catalog.View) *clusterview.View {
	t := termOf(ctx)
	var copies []layout.VolumeID
	for _, v := range slices.Concat(volumes.Volumes, volumes.Trash) {
		copies = append(copies, v.CopyID())
	}
	return clusterview.New(t.Topology.ViewOf(copies...), volumes, s.o.StartGrace).WithInventory(t.Inventory, s.o.Candidates).
		WithMaintenance(t.Maintenance, t.EtcdMembers)
}

// confirmed calls f to change the exports, waits for all gateways to confirm the change, and returns those that have
// not. It waits even if f returns NotFound, which may be due to a removal by an earlier attempt whose response was
// lost.
func confirmed(ctx context.Context, f func(*catalog.Catalog) error) ([]string, error) {
	t := termOf(ctx)
	until := time.Now().Add(confirmMax)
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
