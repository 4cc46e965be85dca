package metaserver

import (
	"context"

	"github.com/ashlar-storage/ashlar/internal/base/probe"
	"github.com/ashlar-storage/ashlar/metaserver/internal/election"
)

// stepDownIfIsolated ends a term when the network to the standbys loses large packets. The renewals of the lease may still pass
// then, but the calls of daemons and administrators do not.
func (s *Server) stepDownIfIsolated(ctx context.Context, term *election.Term) error {
	if err := probe.AwaitIsolation(ctx, s.o.Identity.DialTCP, s.standbyAddresses); err != nil {
		return err
	}
	s.log.Warn("stepping down: the network to the other metaservers loses large packets")
	term.End()
	return nil
}

func (s *Server) standbyAddresses() (addresses []string) {
	for _, c := range s.election.Candidates() {
		if c.Address != s.cfg.advertised() {
			addresses = append(addresses, c.Address)
		}
	}
	return addresses
}
