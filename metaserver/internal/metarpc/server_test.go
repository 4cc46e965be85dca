package metarpc

import (
	"context"
	"testing"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/election"
)

// hanging is a stream whose other side hangs until resumed is closed; entered tells that the call waits for it.
type hanging struct {
	grpc.ServerStream
	entered, resumed chan struct{}
}

func (*hanging) Context() context.Context {
	return metadata.NewIncomingContext(context.Background(), metadata.Pairs(protocolKey, protocol))
}

func (h *hanging) SendMsg(any) error {
	close(h.entered)
	<-h.resumed
	return nil
}

func (h *hanging) RecvMsg(m any) error { return h.SendMsg(m) }

// TestEndDoesNotWaitForCallers: a term ends although the other side of a stream hangs. When it goes on, the stream ends without
// using a term again, also when the next one has begun.
func TestEndDoesNotWaitForCallers(t *testing.T) {
	for what, wait := range map[string]func(grpc.ServerStream) error{
		"sending":   func(s grpc.ServerStream) error { return s.SendMsg(nil) },
		"receiving": func(s grpc.ServerStream) error { return s.RecvMsg(nil) },
	} {
		t.Run(what, func(t *testing.T) {
			s := New(Options{Log: zap.NewNop(), Candidates: func() []election.Candidate { return nil }})
			begin := func() { s.Begin(&Term{Valid: func() bool { return true }, End: func() {}}) }
			begin()
			h := &hanging{entered: make(chan struct{}), resumed: make(chan struct{})}
			answer := make(chan error, 1)
			go func() {
				answer <- s.Stream(nil, h, &grpc.StreamServerInfo{FullMethod: metav1.Node_WatchExports_FullMethodName}, func(_ any, stream grpc.ServerStream) error {
					err := wait(stream)
					if err == nil {
						t.Error("the stream uses a term that has ended")
					}
					return err
				})
			}()
			<-h.entered
			ended := make(chan struct{})
			go func() {
				defer close(ended)
				s.End()
			}()
			select {
			case <-ended:
			case <-time.After(time.Minute):
				t.Error("the term does not end")
			}
			begin()
			close(h.resumed)
			if err := <-answer; status.Code(err) != codes.FailedPrecondition {
				t.Errorf("the stream ends with %v", err)
			}
			<-ended
			s.End()
		})
	}
}

// TestRefusalOfAnOldTerm: what a metaserver refuses by what it knows is no answer when its lease may have expired meanwhile: the next one
// may know better.
func TestRefusalOfAnOldTerm(t *testing.T) {
	s := New(Options{Log: zap.NewNop(), Candidates: func() []election.Candidate { return nil }})
	valid := true
	s.Begin(&Term{Valid: func() bool { return valid }, End: func() {}})
	defer s.End()
	ctx := metadata.NewIncomingContext(t.Context(), metadata.Pairs(protocolKey, protocol))
	for _, valid = range []bool{true, false} {
		still := valid
		valid = true
		_, err := s.Unary(ctx, nil, &grpc.UnaryServerInfo{FullMethod: metav1.Node_Attach_FullMethodName}, func(context.Context, any) (any, error) {
			valid = still
			return nil, apierr.New(apierr.NotFound, "there is no such volume")
		})
		want := codes.NotFound
		if !still {
			want = codes.FailedPrecondition
		}
		if status.Code(err) != want {
			t.Errorf("the term is valid: %v; answered %v", still, err)
		}
	}
}
