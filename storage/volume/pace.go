package volume

import "time"

const (
	// paceYoung is the age below which a lost tenancy counts as short.
	paceYoung = time.Second
	// paceMin and paceMax bound the pause after a short tenancy. The pause is paceMin if an operation completed in the
	// tenancy, and doubles otherwise.
	paceMin, paceMax = 10 * time.Millisecond, 500 * time.Millisecond
)

// pace makes a gateway back off when it keeps losing the path, so that the other gateway can complete operations. This
// also limits the calls to the metaserver. A path that was lost after a long tenancy is taken back immediately.
//
// The handle's mutex guards it.
type pace struct {
	began time.Time // when the first request of the tenancy was sent; zero before
	done  bool      // an operation completed in the tenancy

	lasted, pause time.Duration // length of the lost tenancy, and the pause after it
	until         time.Time     // earliest time to take the path back
}

// next starts a new tenancy, send records that a request is sent in it, and end records that it was overtaken.
func (p *pace) next() {
	p.began = time.Time{}
	p.done = false
}

func (p *pace) send() {
	if p.began.IsZero() {
		p.began = time.Now()
	}
}

func (p *pace) end() {
	now := time.Now()
	p.lasted = 0
	if !p.began.IsZero() {
		p.lasted = now.Sub(p.began)
	}
	switch {
	case p.lasted >= paceYoung:
		p.pause = 0
	case p.done:
		p.pause = paceMin
	default:
		p.pause = min(max(2*p.pause, paceMin), paceMax)
	}
	p.until = now.Add(p.pause)
}
