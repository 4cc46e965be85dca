package cluster

import (
	"math/rand/v2"
	"time"
)

// Times that a host waits.
const (
	loginMin, loginMax = 300 * time.Millisecond, 3 * time.Second
	// patienceMin and patienceMax bound the time until a host aborts a command.
	patienceMin, patienceMax = 50 * time.Millisecond, 5 * time.Second
	// abortMin and abortMax bound the time that a host waits for the answer to an abort. Then it gives the connection
	// up.
	abortMin, abortMax = 500 * time.Millisecond, 13 * time.Second
	// pauseMax is the longest time that a host leaves the volume to others, after a logout or an abort.
	pauseMax = 5 * time.Second
	// eventMin and eventMax bound the time between two actions of a host on its paths.
	eventMin, eventMax = 50 * time.Millisecond, 2500 * time.Millisecond
	// roamMin and RoamMax bound that time while a host roams.
	roamMin = 5 * time.Millisecond
	RoamMax = 500 * time.Millisecond
	// steadiness is how many times longer steady hosts wait.
	steadiness = 5
)

// drive keeps a path up until the host is switched off, with the faults of hosts and networks.
func (h *Host) drive() {
	cl, at := h.cl, h.rand.IntN(len(h.cl.Gateways))
	for {
		cl.Mu.Lock()
		path, changed := h.Path, h.changed
		cl.Mu.Unlock()
		if path == nil {
			if !h.Connect(cl.Gateways[at]) {
				at = (at + 1) % len(cl.Gateways)
			}
			if h.IsOff() {
				return
			}
			continue
		}
		rest, stir := h.rest()
		next := time.NewTimer(rest)
		select {
		case <-stir:
			next.Stop()
			continue
		case <-h.off:
			next.Stop()
			return
		case <-cl.Calm:
			next.Stop()
			select {
			case <-h.off:
				return
			case <-changed:
				continue
			}
		case <-changed:
			next.Stop()
			at = (at + 1) % len(cl.Gateways)
			continue
		case <-next.C:
		}
		at = h.event(path)
	}
}

// rest returns for how long a host leaves its paths alone, unless it stirs.
func (h *Host) rest() (d time.Duration, stir <-chan struct{}) {
	h.cl.Mu.Lock()
	defer h.cl.Mu.Unlock()
	switch {
	case !h.cl.Plan.Roaming:
		return h.cl.steadily(Drawn(h.rand, eventMin, eventMax)), nil
	case h.cl.trouble > h.cl.Now():
		return Drawn(h.rand, roamMin, RoamMax), nil
	}
	return Drawn(h.rand, eventMin, eventMax), h.cl.stir
}

// steadily returns d, or more of it where hosts are steady.
func (cl *Cluster) steadily(d time.Duration) time.Duration {
	if cl.Plan.steady {
		return steadiness * d
	}
	return d
}

// IsOff reports whether the host was switched off.
func (h *Host) IsOff() bool {
	select {
	case <-h.off:
		return true
	default:
		return false
	}
}

// event acts on the path, and returns the gateway to log in at if there is no path then.
func (h *Host) event(path *session) int {
	cl := h.cl
	here := path.Gw.ID - 1
	other := (here + 1) % len(cl.Gateways)
	cl.Mu.Lock()
	kept := h.sessions[other]
	cl.Mu.Unlock()
	switch k := h.rand.IntN(100); {
	case k < 40: // commands under way go on
		if kept != nil {
			h.use(kept)
		} else {
			h.Connect(cl.Gateways[other])
		}
	case k < 50:
		h.lose(h.rand, path)
		return other
	case k < 58: // the connection ends
		h.drop(path, false)
		return other
	case k < 75:
		h.logout(h.rand, path)
	default:
		h.abortAll(h.rand, path, false)
	}
	return here
}

// lose has the link to a gateway fail, so that only the host notices. The host may go on at a gateway where it has a
// session.
func (h *Host) lose(r *rand.Rand, s *session) {
	h.cl.Mu.Lock()
	s.up.cut, s.down.cut = true, true
	h.cl.Mu.Unlock()
	time.Sleep(Drawn(r, time.Millisecond, time.Second))
	h.drop(s, true)
	h.cl.Mu.Lock()
	kept := h.sessions[s.Gw.ID%len(h.cl.Gateways)]
	h.cl.Mu.Unlock()
	if kept != nil && r.IntN(4) > 0 {
		h.use(kept)
	}
}

// logout logs out, and leaves the volume to others for a while.
func (h *Host) logout(r *rand.Rand, s *session) {
	h.abortAll(r, s, true)
	h.idle(Drawn(r, 0, pauseMax))
}

// idle waits for d, while the host is on and there are faults.
func (h *Host) idle(d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-h.off:
	case <-h.cl.Calm:
	}
	return false
}

// abortAll aborts all commands under way over a session, and logs out if logout is set.
func (h *Host) abortAll(r *rand.Rand, s *session, logout bool) {
	cl := h.cl
	over := make(chan bool, 1)
	cl.Mu.Lock()
	if s.gone {
		cl.Mu.Unlock()
		return
	}
	var all []*Command
	for _, c := range cl.Commands {
		if c.Session == s && c.Fate == Pending {
			all = append(all, c)
		}
	}
	if logout && h.Path == s {
		h.Path = nil // nothing is sent behind it
	}
	s.tellLocked(func() {
		s.abort(nil, logout, func(done bool) {
			cl.Mu.Lock()
			if done {
				for _, c := range all {
					c.endLocked(Aborted)
				}
			}
			cl.Mu.Unlock()
			over <- done
		})
	})
	cl.Mu.Unlock()
	late := time.NewTimer(Drawn(r, abortMin, abortMax))
	defer late.Stop()
	select {
	case done := <-over:
		if done && !logout {
			return
		}
	case <-late.C:
	case <-h.off:
		return
	}
	h.drop(s, false)
}

// abort aborts one command. If that does not succeed the host gives the connection up.
func (h *Host) abort(r *rand.Rand, c *Command) {
	cl := h.cl
	s := c.Session
	rejected := make(chan struct{})
	cl.Mu.Lock()
	cl.Stats.Aborted++
	s.tellLocked(func() {
		s.abort(c, false, func(done bool) {
			cl.Mu.Lock()
			defer cl.Mu.Unlock()
			if done {
				c.endLocked(Aborted)
			} else {
				close(rejected)
			}
		})
	})
	cl.Mu.Unlock()
	late := time.NewTimer(Drawn(r, abortMin, abortMax))
	defer late.Stop()
	select {
	case <-c.Over:
		return
	case <-late.C:
	case <-rejected:
	}
	h.drop(s, false)
}
