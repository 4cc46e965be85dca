package metarpc

import (
	"context"
	"strings"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/picture"
	"github.com/ashlar-storage/ashlar/metaserver/internal/refuse"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshotrpc"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// snapshotTerm returns the term of a call about snapshots.
func (s *Server) snapshotTerm(ctx context.Context) snapshotrpc.Term {
	t := termOf(ctx)
	return snapshotrpc.Term{
		Namespace: t.Namespace, Sessions: &t.sessions, Replicas: t.Replicas, Counter: t.Counter, Audit: t.Audit, Request: requestOf(ctx),
		Repeated: func(err error) bool { return repeated(ctx, err) },
		Leveled: func(l level.Level, feature string, check func() error) error {
			return s.leveled(ctx, l, feature, check)
		},
		Picture:   func() *picture.Picture { return s.picture(ctx) },
		Confirmed: func() ([]string, error) { return t.Exports.Await(ctx, t.Topology, time.Now().Add(confirmMax/2)) },
	}
}

// leveled is snapshotrpc.Term.Leveled. The next term answers the repeated call.
func (s *Server) leveled(ctx context.Context, l level.Level, feature string, check func() error) error {
	t := termOf(ctx)
	if t.Level >= l {
		return nil
	}
	if err := check(); err != nil {
		return err
	}
	if r := s.picture(ctx).Upgrade(picture.Metaserver{Level: t.Level, Candidates: s.o.Candidates()}); len(r.GetObstacles()) > 0 {
		return refuse.As(refuse.State, "%s need the new release in all daemons. %s\n%s", feature, strings.Join(r.GetObstacles(), " "), r.GetNext())
	}
	return s.raise(metastore.WithRequest(ctx, "")) // the call has yet to make its own change
}
