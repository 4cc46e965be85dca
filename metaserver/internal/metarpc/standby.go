package metarpc

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/grpc"

	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
)

// listedMetaservers returns the metaservers for the trailer of a response. A header with other than printable ASCII would
// fail the call.
func (t *activeTerm) listedMetaservers() []string {
	return slices.DeleteFunc(slices.Clone(t.Addresses.Metaservers()), func(address string) bool {
		return strings.ContainsFunc(address, func(r rune) bool { return r <= ' ' || r > '~' })
	})
}

// RunningMetaservers returns the addresses of the running metaservers, this one first.
func (s *Server) RunningMetaservers() []string {
	out := []string{s.o.Address}
	for _, c := range s.o.Candidates() {
		if !slices.Contains(out, c.Address) {
			out = append(out, c.Address)
		}
	}
	return out
}

// standbyError returns the error for a call outside a term. It hides the blocker from a caller whose token cannot be
// checked.
func (s *Server) standbyError(ctx context.Context, method string, request any) error {
	switch sure, err := admitToStandby(ctx, s.o.Identity, method, request); {
	case err != nil:
		return err
	case !sure && s.o.Blocker() != "":
		return s.notActiveFor("run ashlar cluster status as root on its machine to see why")
	}
	return s.notActive()
}

// outsideTerm serves a stream that needs no term.
func (s *Server) outsideTerm(srv any, stream grpc.ServerStream, method string, next grpc.StreamHandler) error {
	var c *auth.Credentials
	if t := s.enter(); t != nil {
		c = t.Credentials
		t.calls.Done()
	}
	ctx, err := admit(stream.Context(), s.o.Identity, c, method, nil)
	if err != nil {
		return err
	}
	return next(srv, &admitted{s.reauthorizing(stream, c, method), ctx})
}

// admitted is a stream with the context that admit returned.
type admitted struct {
	grpc.ServerStream
	ctx context.Context
}

func (a *admitted) Context() context.Context { return a.ctx }
