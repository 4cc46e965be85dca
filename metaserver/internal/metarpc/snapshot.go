package metarpc

import (
	"context"
	"strings"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshotrpc"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// snapshotTerm returns the term of a call about snapshots.
func (s *Server) snapshotTerm(ctx context.Context) snapshotrpc.Term {
	t := termOf(ctx)
	return snapshotrpc.Term{
		Namespace: t.Catalog, Sessions: &t.sessions, Replicas: t.Replicas, Counter: t.Counter, Audit: t.Audit, Request: requestOf(ctx),
		Repeated: func(err error) bool { return alreadyApplied(ctx, err) },
		Leveled: func(l level.Level, feature string, check func() error) error {
			return s.requireLevel(ctx, l, feature, check)
		},
		Picture:   func() *clusterview.View { return s.view(ctx) },
		Confirmed: func() ([]string, error) { return t.Exports.Await(ctx, t.Topology, time.Now().Add(confirmMax/2)) },
	}
}

// requireLevel is snapshotrpc.Term.Leveled. The next term answers the repeated call.
func (s *Server) requireLevel(ctx context.Context, l level.Level, feature string, check func() error) error {
	t := termOf(ctx)
	if t.Level >= l {
		return nil
	}
	if err := check(); err != nil {
		return err
	}
	if r := s.view(ctx).Upgrade(clusterview.Metaserver{Level: t.Level, Candidates: s.o.Candidates()}); len(r.GetObstacles()) > 0 {
		return apierr.New(apierr.Precondition, "%s need the new release in all daemons. %s\n%s", feature, strings.Join(r.GetObstacles(), " "), r.GetNext())
	}
	return s.raiseLevel(metastore.WithRequest(ctx, "")) // the call has yet to make its own change
}
