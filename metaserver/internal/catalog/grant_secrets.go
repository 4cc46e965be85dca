package catalog

// OpenGrant returns an access entry with its secrets in the clear.
func (ts *Targets) OpenGrant(iqn string, g SealedGrant) (Grant, error) {
	return ts.secrets.open(iqn, g)
}

// grants yields the access list of each target. The caller holds a lock.
func (ts *Targets) grants(yield func(string, []SealedGrant) bool) {
	for iqn, t := range ts.mu.targets {
		if !yield(iqn, t.Grants) {
			return
		}
	}
}

// SecretsLost reports whether there are CHAP secrets and all of them were encrypted with a key other than the current
// one.
func (ts *Targets) SecretsLost() bool {
	ts.mu.RLock()
	defer ts.mu.RUnlock()
	return ts.secrets.lost(ts.grants)
}
