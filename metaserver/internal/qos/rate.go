package qos

import (
	"slices"
	"time"
)

const (
	// idleShare is what all idle gateways together keep beside a busy one, so that a host can start on another path.
	idleShare = 0.05
	// headroom is the factor by which a gateway's demand exceeds what it has used.
	headroom = 1.1
	// growthMax bounds the factor by which waiting raises a gateway's demand in one report. A short burst of commands thus
	// does not take half of the limit from a busy gateway.
	growthMax = 4
	// spanMin is the shortest time over which a rate is computed.
	spanMin = 250 * time.Millisecond
	// savedKeep is how long returned tokens wait for a gateway whose share has grown, and that gateway for them.
	savedKeep = 3 * time.Second
)

// rate is the division of one rate of one volume.
type rate struct {
	holders []holder
	// returned are the saved tokens that gateways have given up.
	returned tokens
}

// holder is one gateway's part of a rate. Shares and demand are fractions of the rate.
type holder struct {
	gateway uint64
	// granted is the share in the last response. held is what the gateway is assumed to hold: more than granted while
	// responses do not reach it.
	granted, held float64
	demand        float64
	// owed are the saved tokens that belong to the recent growth of the share.
	owed tokens
}

// tokens is a number of tokens that expires savedKeep after the last addition.
type tokens struct {
	n     float64
	added time.Time
}

// add adds n tokens, which may be negative, and keeps the result between 0 and most.
func (t *tokens) add(now time.Time, n, most float64) {
	if now.Sub(t.added) > savedKeep {
		t.n = 0
	}
	if n > 0 {
		t.added = now
	}
	t.n = min(max(t.n+n, 0), most)
}

// rateReport is what a gateway reports about a rate, with the circumstances.
type rateReport struct {
	gateway uint64
	now     time.Time
	span    time.Duration
	// settled is false while gateways that have not reported yet may hold shares.
	settled bool
	// perSecond and burst are the limit.
	perSecond float64
	burst     time.Duration
	usage     *BucketUsage
}

// demand estimates the fraction of the limit that the gateway would use. Hosts send no more while their commands wait, so
// the estimate is the rate during the time in which none waited.
func (q *rateReport) demand() float64 {
	asked := (float64(q.usage.Used) + float64(q.usage.Waiting)) / max(q.span, spanMin).Seconds() / q.perSecond
	return min(headroom*asked/max(1-fraction(q.usage.Limited, q.span), 1.0/growthMax), 1)
}

// fraction returns d as a fraction of span, at most 1.
func fraction(d, span time.Duration) float64 {
	return min(d.Seconds()/max(span, time.Millisecond).Seconds(), 1)
}

// share applies a report and returns the gateway's new share. It returns nil if the rate has no limit, or if the gateway
// does not know of it yet.
func (r *rate) share(q *rateReport) *BucketShare {
	if q.perSecond == 0 || q.usage == nil {
		r.release(q.gateway)
		return nil
	}
	reported := min(q.usage.Share, 1)
	if !(reported > 0) { // also NaN
		reported = 0
	}
	i := slices.IndexFunc(r.holders, func(h holder) bool { return h.gateway == q.gateway })
	first := i < 0
	if first {
		i = len(r.holders)
		r.holders = append(r.holders, holder{gateway: q.gateway, granted: reported})
	}
	h := &r.holders[i]
	h.demand = q.demand()
	h.held = 0
	available := r.free()
	if first { // other gateways may hold initial shares too; those that hold more make way with their next reports
		available = reported
	}
	if !q.settled {
		available = min(available, reported)
	}
	missed := reported > h.granted+1e-9 // beyond rounding
	h.granted = min(r.due(i), available)
	h.held = h.granted
	if missed {
		h.held = max(h.granted, reported)
	}

	capacity := q.perSecond * q.burst.Seconds()
	r.returned.add(q.now, float64(q.usage.Returned), capacity)
	h.owed.add(q.now, (h.granted-reported)*capacity, h.granted*capacity)
	saved := min(r.returned.n, h.owed.n)
	r.returned.n, h.owed.n = r.returned.n-saved, h.owed.n-saved
	return &BucketShare{Share: h.granted, Saved: uint64(saved)}
}

// free returns the fraction that no gateway holds.
func (r *rate) free() float64 {
	free := 1.0
	for i := range r.holders {
		free -= r.holders[i].held
	}
	return max(free, 0)
}

// due returns the share that holder i should have. If the limit covers all demands, it is divided in proportion to them.
// Otherwise the small demands are met, and the others get equal shares of the rest.
func (r *rate) due(i int) float64 {
	least := idleShare / float64(max(len(r.holders)-1, 1))
	demands := make([]float64, 0, 8)
	total := 0.0
	for j := range r.holders {
		demands = append(demands, max(r.holders[j].demand, least))
		total += demands[j]
	}
	own := demands[i]
	if total <= 1 {
		return own / total
	}
	slices.Sort(demands)
	rest := 1.0
	for j, d := range demands {
		if equal := rest / float64(len(demands)-j); d >= equal {
			return min(own, equal)
		}
		rest -= d
	}
	return own
}

// release frees a gateway's share.
func (r *rate) release(gateway uint64) {
	r.holders = slices.DeleteFunc(r.holders, func(h holder) bool { return h.gateway == gateway })
}
