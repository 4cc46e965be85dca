package chunkserver

import "github.com/ashlar-storage/ashlar/chunkserver/internal/reservedspace"

// openLedger returns the ledger of the disk's reserved volumes. It uses the other parts only once it runs.
func (s *Server) openLedger(p *parts, margin int64) *reservedspace.Ledger {
	return reservedspace.Open(reservedspace.Config{
		FS: s.opts.FS, Dir: s.cfg.Dir, Store: p.store, Margin: margin, Logger: s.log,
		Pause: newVersionService(p).pause, Changed: func() { p.host.ReviewSpace() }, Answered: p.stepped,
	})
}
