package portal

// Discard ends the portal as the end of its process would: it sends nothing more, and the descriptors that State has
// returned stay open. It is for a handover within one process. Run returns afterwards.
func (f *Frozen) Discard() {
	f.p.closeListeners()
	for _, r := range f.runners {
		r.mu.Lock()
		for _, c := range r.conns {
			_ = c.nc.Close()
		}
		r.mu.Unlock()
		r.locked("discard", r.engine.End)
	}
	f.p.shut()
}
