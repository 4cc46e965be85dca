package metaserver

import (
	"github.com/ashlar-storage/ashlar/metaserver/internal/metarpc"
)

const AuditBytesMin = auditBytesMin

// Term returns the current term, or nil.
func (s *Server) Term() *metarpc.Term {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.term
}

// Why returns the reason why the metaserver cannot become active.
func (s *Server) Why() string { return s.why() }

// ExternalEtcd returns the etcd endpoints for a machine that joins.
func (s *Server) ExternalEtcd() []string { return s.externalEtcd() }
