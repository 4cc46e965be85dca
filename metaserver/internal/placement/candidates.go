package placement

// Candidates returns the copysets of a pool, sorted by id, and whether the pool has any chunkserver.
func Candidates(cl *Cluster, pool string) (candidates []Candidate, known bool) {
	for _, s := range cl.Servers {
		known = known || s.Pool == pool
	}
	for _, st := range cl.Copysets {
		if st.Record.Pool != pool {
			continue
		}
		r := Candidate{ID: st.Record.ID, Free: 1<<64 - 1, Live: st.Quorum(cl)}
		for _, p := range st.Record.Peers {
			if s := cl.Servers[p.Chunkserver]; s != nil && s.Capacity > 0 {
				r.Free = min(r.Free, s.Capacity-min(s.Used, s.Capacity))
				r.NearlyFull = r.NearlyFull || s.nearlyFull()
			}
		}
		candidates = append(candidates, r)
	}
	return candidates, known
}
