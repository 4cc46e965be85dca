package etcdclient

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// login adds the user's token to the calls of a client. If etcd rejects the token, it logs in again and retries the
// call.
//
// etcd's own client logs in when it is created, which fails if etcd is down at that time.
type login struct {
	o       *Options
	problem *problem
	// token is empty for an etcd without authentication, and nil before the first login.
	token atomic.Pointer[string]
	// turn serializes logins.
	turn chan struct{}
}

func newLogin(o *Options, t *problem) *login {
	return &login{o: o, problem: t, turn: make(chan struct{}, 1)}
}

func (l *login) options() []grpc.DialOption {
	return []grpc.DialOption{grpc.WithChainUnaryInterceptor(l.unary), grpc.WithChainStreamInterceptor(l.stream)}
}

func (l *login) unary(ctx context.Context, method string, q, r any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, o ...grpc.CallOption) error {
	if method == pb.Auth_Authenticate_FullMethodName {
		return invoke(ctx, method, q, r, cc, o...)
	}
	token := l.token.Load()
	var err error
	if token == nil && l.o.User != "" {
		if token, err = l.renew(ctx, cc, token); err != nil {
			return err
		}
	}
	err = invoke(with(ctx, token), method, q, r, cc, o...)
	if l.o.User != "" && stale(err, token) { // etcd has not executed the call
		if token, err = l.renew(ctx, cc, token); err != nil {
			return err
		}
		err = invoke(with(ctx, token), method, q, r, cc, o...)
	}
	l.explain(err, method)
	return err
}

// stream logs in before the first stream. A watch whose token etcd rejects is restarted after a call.
func (l *login) stream(
	ctx context.Context, d *grpc.StreamDesc, cc *grpc.ClientConn, method string, begin grpc.Streamer, o ...grpc.CallOption,
) (grpc.ClientStream, error) {
	if l.o.User == "" {
		return begin(ctx, d, cc, method, o...)
	}
	token := l.token.Load()
	var err error
	if token == nil {
		if token, err = l.renew(ctx, cc, token); err != nil {
			return nil, err
		}
	}
	s, err := begin(with(ctx, token), d, cc, method, o...)
	if err != nil {
		return nil, err
	}
	return &loggedIn{s, l, token}, nil
}

// ErrTokenExpired ends a stream whose token etcd has rejected. The next stream logs in again.
var ErrTokenExpired = status.Error(codes.Unavailable, "the token for etcd has expired")

// loggedIn is a stream that was opened with a token.
type loggedIn struct {
	grpc.ClientStream
	l     *login
	token *string
}

func (s *loggedIn) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	if stale(err, s.token) {
		s.l.token.CompareAndSwap(s.token, nil)
		return ErrTokenExpired
	}
	return err
}

func with(ctx context.Context, token *string) context.Context {
	if token == nil || *token == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, *token)
}

// renew logs in, unless another call has done so since the caller took the old token.
func (l *login) renew(ctx context.Context, cc *grpc.ClientConn, old *string) (*string, error) {
	select {
	case l.turn <- struct{}{}:
		defer func() { <-l.turn }()
	case <-ctx.Done():
		return nil, status.FromContextError(ctx.Err()).Err()
	}
	if t := l.token.Load(); t != old && t != nil {
		return t, nil
	}
	password, err := l.o.password()
	if err != nil {
		return nil, status.Error(codes.Unauthenticated, l.problem.report(err).Error())
	}
	r, err := pb.NewAuthClient(cc).Authenticate(ctx, &pb.AuthenticateRequest{Name: l.o.User, Password: password})
	if is(err, rpctypes.ErrAuthFailed) {
		_ = l.problem.report(fmt.Errorf("etcd rejects the user %s (etcd-user) with the password in %s (etcd-password-file)", l.o.User, l.o.PasswordFile))
	}
	if err != nil && !is(err, rpctypes.ErrAuthNotEnabled) {
		return nil, err
	}
	token := r.GetToken()
	l.token.Store(&token)
	return &token, nil
}

// is reports whether a gRPC error is one of the listed etcd errors.
func is(err error, list ...error) bool {
	return err != nil && slices.ContainsFunc(list, func(e error) bool { return errors.Is(rpctypes.Error(err), e) })
}

// stale reports whether etcd rejected a call because of its token. Without a token, etcd may treat the name in the
// client certificate as the user.
func stale(err error, token *string) bool {
	return is(err, rpctypes.ErrUserEmpty, rpctypes.ErrInvalidAuthToken, rpctypes.ErrAuthOldRevision) || *token == "" && is(err, rpctypes.ErrPermissionDenied)
}

// rootMethods require etcd's root role.
var rootMethods = []string{pb.KV_Compact_FullMethodName, pb.Maintenance_Defragment_FullMethodName, pb.Maintenance_Alarm_FullMethodName}

// explain records the remedy for a call that etcd has rejected.
func (l *login) explain(err error, method string) {
	code := status.Code(err)
	switch {
	case err == nil:
		l.problem.clear()
	case is(err, rpctypes.ErrPermissionDenied) && slices.Contains(rootMethods, method):
		// etcd still accepts changes, and the Maintainer reports the denial.
	case is(err, rpctypes.ErrUserEmpty, rpctypes.ErrPermissionDenied) && l.o.User == "":
		_ = l.problem.report(errors.New("etcd requires authentication: set etcd-user and etcd-password-file"))
	case is(err, rpctypes.ErrPermissionDenied):
		_ = l.problem.report(fmt.Errorf("etcd does not let the user %s change the metadata: "+
			"grant one of the user's roles permission with etcdctl role grant-permission ROLE --prefix=true readwrite /ashlar/", l.o.User))
	case (code == codes.Unauthenticated || code == codes.PermissionDenied) && !errors.As(rpctypes.Error(err), new(rpctypes.EtcdError)):
		_ = l.problem.report(errors.New(status.Convert(err).Message())) // the message from "ashlar etcd" includes the remedy
	}
}
