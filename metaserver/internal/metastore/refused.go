package metastore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// problemEvery is the interval between checks of an etcd that rejects all changes.
const problemEvery = 2 * time.Second

// RefusedError reports that etcd rejected a change. Nothing was written, and no attempt is in flight.
type RefusedError struct {
	// Text gives the administrator the reason and the remedy.
	Text string
	// Err is the error from etcd.
	Err error
	// all is set if etcd rejects every change, for a reason other than lack of space.
	all bool
}

func (e *RefusedError) Error() string { return e.Text }
func (e *RefusedError) Unwrap() error { return e.Err }

// refused returns the RefusedError for err, and records it for Problem if etcd rejects every change.
func (s *Store) refused(err error) error {
	r := refusal(err)
	if r.all {
		s.problem.Store(r)
	}
	return r
}

// Problem returns the reason why etcd rejects all changes, or "" if it does not or is merely full.
func (s *Store) Problem() string {
	if r := s.problem.Load(); r != nil {
		return r.Text
	}
	return ""
}

// Run probes an etcd that rejects all changes, to detect when it accepts them again. It returns when ctx is done or the
// Store becomes unusable.
func (s *Store) Run(ctx context.Context) error {
	step := func(ctx context.Context) error {
		if s.problem.Load() == nil {
			return nil
		}
		return s.write(ctx, &Batch{})
	}
	return Loop{Every: problemEvery, Step: step}.Run(ctx)
}

func refusal(err error) *RefusedError {
	is := func(list ...error) bool {
		return slices.ContainsFunc(list, func(e error) bool { return errors.Is(err, e) })
	}
	r := &RefusedError{Err: err, all: true}
	switch {
	case is(rpctypes.ErrNoSpace): // etcdclient.Maintainer reports that
		r.all = false
		r.Text = "etcd is full and refuses every change"
	case is(rpctypes.ErrCorrupt):
		r.Text = "etcd rejects all changes because its members are inconsistent: see etcdctl alarm list, and replace the member that it names"
	case is(rpctypes.ErrPermissionDenied, rpctypes.ErrUserEmpty, rpctypes.ErrInvalidAuthToken, rpctypes.ErrAuthFailed):
		r.Text = fmt.Sprintf("etcd does not let the metaserver change the metadata (%v): check its permissions in etcd", err)
	case is(rpctypes.ErrRequestTooLarge, rpctypes.ErrTooManyOps) || status.Code(err) == codes.ResourceExhausted: // the latter if the request is too large to send
		r.all = false
		r.Text = fmt.Sprintf("the change is too large for etcd (%v): etcd's limits must not be below their defaults (--max-request-bytes, --max-txn-ops)", err)
	default:
		r.all = false
		r.Text = fmt.Sprintf("etcd rejected the change: %v", err)
	}
	return r
}
