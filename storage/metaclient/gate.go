package metaclient

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
)

// Gate returns a call option that calls pass before each attempt. An error from pass fails the call.
func Gate(pass func(context.Context) error) grpc.CallOption { return gate{pass: pass} }

type gate struct {
	grpc.EmptyCallOption
	pass func(context.Context) error
}

// passGates calls the gates in opts. If ctx is done at a gate, it returns the matching status error.
func passGates(ctx context.Context, opts []grpc.CallOption) error {
	for _, o := range opts {
		g, ok := o.(gate)
		if !ok {
			continue
		}
		err := g.pass(ctx)
		if ctx.Err() != nil {
			return status.FromContextError(ctx.Err()).Err()
		} else if err != nil {
			return err
		}
	}
	return nil
}
