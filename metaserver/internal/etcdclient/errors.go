package etcdclient

import (
	"context"
	"errors"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// errLearner is the error from a member that is a raft learner.
var errLearner = rpctypes.Error(rpctypes.ErrGRPCNotSupportedForLearner)

// Refused reports whether etcd rejected the call. If so, this attempt has changed nothing and never will.
func Refused(err error) bool {
	code, ok := codeOf(err)
	return ok && !transient(err) && code != codes.OK
}

// transient reports whether err is limited to one member or one moment, so that a retry may succeed.
func transient(err error) bool {
	for _, e := range []error{rpctypes.ErrTooManyRequests, rpctypes.ErrNotLeader, rpctypes.ErrAuthOldRevision, errLearner} {
		if errors.Is(err, e) {
			return true
		}
	}
	code, ok := codeOf(err)
	if !ok {
		return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)
	}
	switch code {
	case codes.Unavailable, codes.DeadlineExceeded, codes.Canceled, codes.Aborted, codes.Internal, codes.Unknown:
		return true
	}
	return false
}

// codeOf returns the gRPC code of an etcd error or a connection error.
func codeOf(err error) (codes.Code, bool) {
	var e rpctypes.EtcdError
	if errors.As(err, &e) {
		return e.Code(), true
	}
	s, ok := status.FromError(err)
	return s.Code(), ok && err != nil
}
