package initiator

import (
	"errors"
	"time"
)

// ErrPingTimeout ends a session whose target has been silent for too long.
var ErrPingTimeout = errors.New("no reply to a ping")

// pingLoop works like the timer of the Linux initiator: it pings a target that has sent no PDU for PingInterval, and ends
// the session if none follows within PingTimeout.
func (s *Session) pingLoop() error {
	pinged := false
	timer := time.NewTimer(s.cfg.PingInterval)
	defer timer.Stop()
	for {
		select {
		case <-s.dead:
			return ErrClosed
		case <-s.heard:
			pinged = false
			timer.Reset(s.cfg.PingInterval)
		case <-timer.C:
			if pinged {
				return ErrPingTimeout
			}
			pinged = true
			s.ping()
			timer.Reset(s.cfg.PingTimeout)
		}
	}
}

// ping sends a NOP-Out that asks for a reply (RFC 7143 11.18).
func (s *Session) ping() {
	s.mu.Lock()
	defer s.mu.Unlock()
	h := nopOut(noTag, &bhs{}, s.mu.cmdSN, s.mu.expStatSN)
	h.put32(16, s.newITTLocked())
	s.pushLocked(h, nil)
}
