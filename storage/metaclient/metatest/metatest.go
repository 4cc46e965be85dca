// Package metatest serves fake metaservers to tests. Only tests import it.
//
// A fake implements the calls that a test needs, and embeds the Unimplemented server of each service for the others.
// Prefer internal/testsupport/testcluster wherever a real cluster can give the reply.
package metatest

import (
	"context"
	"strconv"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// Serve serves a fake on a loopback address until the test ends, and returns the address. The fake may implement any of
// the Admin, Node, Trust and Scrub services.
func Serve(t testing.TB, fake any, o ...grpc.ServerOption) (address string) {
	t.Helper()
	l, err := network.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	g := grpc.NewServer(append(o, grpc.ChainUnaryInterceptor(reportLevel(fake)))...)
	if s, ok := fake.(metav1.AdminServer); ok {
		metav1.RegisterAdminServer(g, s)
	}
	if s, ok := fake.(metav1.NodeServer); ok {
		metav1.RegisterNodeServer(g, s)
	}
	if s, ok := fake.(metav1.TrustServer); ok {
		metav1.RegisterTrustServer(g, s)
	}
	if s, ok := fake.(chunkv1.ScrubServer); ok {
		chunkv1.RegisterScrubServer(g, s)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = g.Serve(l)
	}()
	t.Cleanup(func() {
		g.Stop()
		<-done
	})
	return l.Addr().String()
}

// Leveled is a fake whose cluster is not at level.Newest.
type Leveled interface {
	// ClusterLevel returns the feature level. With 0, the trailers of responses have none.
	ClusterLevel() level.Level
}

// reportLevel returns an interceptor that adds the cluster's feature level to the response that a client reads it from.
func reportLevel(fake any) grpc.UnaryServerInterceptor {
	return func(ctx context.Context, request any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		l := level.Newest
		if f, ok := fake.(Leveled); ok {
			l = f.ClusterLevel()
		}
		if l != 0 && info.FullMethod == metav1.Node_ShowReservations_FullMethodName {
			_ = grpc.SetTrailer(ctx, metadata.Pairs("ashlar-level", strconv.Itoa(int(l)))) // it fails only if the caller is gone
		}
		return next(ctx, request)
	}
}

// Standby returns the error of a standby metaserver. active is the address of the active one, or "" if unknown.
func Standby(active string) error {
	st, err := status.New(codes.FailedPrecondition, "standby").WithDetails(&metav1.NotActive{Active: active})
	if err != nil {
		panic(err)
	}
	return st.Err()
}
