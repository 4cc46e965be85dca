package metarpc

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/grpc"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/outage"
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

// Outage is the part of a noquorum.Watcher that a standby reports.
type Outage interface {
	Incident() *metav1.Incident
	Notifying() bool
}

// standbyError returns the error for a call outside a term.
func (s *Server) standbyError(ctx context.Context, method string, request any) error {
	sure, err := admitToStandby(ctx, s.o.Identity, method, request)
	if err != nil {
		return err
	}
	return s.notActiveFor(s.standby(sure))
}

// standby returns why this metaserver is not active. A caller who is not trusted, because its token cannot be checked,
// gets no blocker, and only the public part of an outage.
func (s *Server) standby(trusted bool) *metav1.NotActive {
	detail := &metav1.NotActive{Why: s.o.Blocker()}
	if s.o.Outage != nil {
		detail.Incident = s.o.Outage.Incident()
		detail.Notifying = s.o.Outage.Notifying()
	}
	if trusted && s.o.MetadataLost != nil {
		detail.MetadataCopy, detail.MetadataLost = s.o.MetadataLost()
	}
	if !trusted {
		detail.Incident = outage.Public(detail.GetIncident())
	}
	switch {
	case detail.GetIncident() != nil:
		detail.Why = outage.Short(detail.GetIncident())
	case !trusted && detail.GetWhy() != "":
		detail.Why = "run ashlar cluster status as root on its machine to see why"
	}
	return detail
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
