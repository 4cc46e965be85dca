package login

// Len returns the number of entries in all tables.
func (t *Backoff) Len() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.mu.trusted.at) + len(t.mu.failing.at) + len(t.mu.shared.at)
}

// InProgress reports whether a list has been started but not completed.
func (r *textReader) InProgress() bool { return r.parts > 0 }
