package topology

import "go.uber.org/zap"

// stop marks a chunkserver that has reported its stop as down. Its downtime counts from that heartbeat, as after a
// crash, so a rebuild does not start sooner. The caller holds the lock.
func (ss *Chunkservers) stop(s *server, run uint64) {
	s.stopped = run
	ss.t.o.Log.Info("chunkserver stopping", zap.Uint64("chunkserver", uint64(s.rec.ID)))
	ss.down(s)
}

// overtaken reports whether a heartbeat was still in flight when its process reported its stop. The caller holds the
// lock.
func (ss *Chunkservers) overtaken(s *server, b *Heartbeat) bool {
	return !s.up && b.Run != 0 && b.Run == s.stopped && ss.t.o.Now().Sub(s.beat) <= ss.t.o.DownAfter
}
