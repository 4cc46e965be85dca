package etcdclient

import (
	"context"
	"errors"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/status"
)

// autoCompactMax is the time within which an etcd with automatic compaction must compact past a revision. It allows for
// --auto-compaction-retention=1h.
const autoCompactMax = 3 * time.Hour

// deniedRights records what etcd has denied to the metaserver's user.
type deniedRights struct {
	// wanted is the oldest denied compaction that etcd has not made by itself. It is zero while compaction is allowed.
	wanted revisionSample
	// overdue is set if etcd does not compact itself.
	overdue          bool
	defragmentDenied bool
}

// denied reports whether etcd rejected a call for lack of permission. etcd 3.4 denies a defragmentation with a message
// but no code.
func denied(err error) bool {
	return errors.Is(err, rpctypes.ErrPermissionDenied) || status.Convert(err).Message() == "auth: permission denied"
}

// afterCompact records the result of a compaction up to a revision. After a denial, it checks whether etcd compacts
// itself.
func (u *Maintainer) afterCompact(ctx context.Context, now time.Time, revision int64, err error) {
	r := &u.rights
	switch {
	case denied(err):
		if r.wanted.revision == 0 || r.wanted.revision > revision || u.gone(ctx, r.wanted.revision-1) {
			r.wanted = revisionSample{now, revision}
		}
		r.overdue = !u.gone(ctx, 1) || now.Sub(r.wanted.at) >= autoCompactMax
	case err == nil || errors.Is(err, rpctypes.ErrCompacted):
		r.wanted = revisionSample{}
		r.overdue = false
	}
}

// gone reports whether etcd has compacted a revision.
func (u *Maintainer) gone(ctx context.Context, revision int64) bool {
	_, err := u.c.Get(ctx, u.key, clientv3.WithRev(revision), clientv3.WithCountOnly())
	return errors.Is(err, rpctypes.ErrCompacted)
}

// reportDenied sets MemberStatus.Denied. Automatic compaction does not help an etcd that is full.
func (u *Maintainer) reportDenied() {
	u.mu.Lock()
	defer u.mu.Unlock()
	r := &u.rights
	now := r.overdue || !u.full.IsZero() && (r.wanted.revision != 0 || r.defragmentDenied)
	if now && !u.members[0].Denied {
		u.log.Warn("etcd does not let the metaserver compact or defragment it: give etcd-user the role root")
	}
	for i := range u.members {
		u.members[i].Denied = now
	}
}
