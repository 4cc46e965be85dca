package throttle

// Balance is the state of the bucket of one Unit, apart from its limit.
type Balance struct {
	// Share is the fraction of the limit. Assigned is set if it comes from the metaserver.
	Share    float64
	Assigned bool
	// Tokens are negative for a deficit. Debt was taken without waiting.
	Tokens, Debt float64
}

// Balances returns the state of the buckets, for a Limiter that replaces l.
func (l *Limiter) Balances() (out [Units]Balance) {
	l.lock()
	defer l.mu.Unlock()
	for u := range Units {
		b := &l.mu.buckets[u]
		out[u] = Balance{b.share, b.assigned, b.tokens, b.debt}
	}
	return out
}

// SetBalance replaces the state of a bucket. Call it after SetLimit.
func (l *Limiter) SetBalance(u Unit, to Balance) {
	l.update(func() {
		if b := &l.mu.buckets[u]; b.limit != 0 {
			b.share = to.Share
			b.assigned = to.Assigned
			b.tokens = to.Tokens
			b.debt = to.Debt
			b.clip()
		}
	})
}
