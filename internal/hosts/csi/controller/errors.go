package controller

import (
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// fromAPI converts an error of the admin API. Unless the cluster has refused the request, its outcome is unknown, and the
// code is UNAVAILABLE.
func fromAPI(err error) error {
	switch status.Code(err) {
	case codes.OK, codes.InvalidArgument, codes.NotFound, codes.AlreadyExists, codes.FailedPrecondition, codes.ResourceExhausted,
		codes.PermissionDenied, codes.Unauthenticated:
		return err
	case codes.Unimplemented: // sidecars would conclude that the driver lacks the call
		return status.Errorf(codes.Unavailable, "the cluster may be older than the driver (ashlar cluster upgrade status): %s", message(err))
	default:
		return withCode(codes.Unavailable, err)
	}
}

// transient is fromAPI for a request whose preconditions fail only for a while, as without a quorum or during another
// operation. In CSI, FAILED_PRECONDITION is final, and for an expansion it means that the volume must be detached.
func transient(err error) error {
	if is(err, codes.FailedPrecondition) {
		return withCode(codes.Unavailable, err)
	}
	return fromAPI(err)
}

// final reports whether an error tells a sidecar that the call is not in progress and has left nothing behind.
func final(err error) bool {
	return err != nil && !is(err, codes.Unavailable) && !is(err, codes.Aborted)
}

// except returns nil instead of an error with the given code.
func except(code codes.Code, err error) error {
	if is(err, code) {
		return nil
	}
	return err
}

func is(err error, code codes.Code) bool        { return status.Code(err) == code }
func message(err error) string                  { return status.Convert(err).Message() }
func withCode(code codes.Code, err error) error { return status.Error(code, message(err)) }

func invalid(format string, args ...any) error {
	return status.Errorf(codes.InvalidArgument, format, args...)
}

func missing(field string) error { return invalid("%s is missing", field) }
