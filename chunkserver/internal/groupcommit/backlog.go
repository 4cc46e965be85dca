package groupcommit

import (
	"context"
	"math"

	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// backlog tracks each copyset's waiting updates, which are written in order. Only a truncation may overtake entries
// above it, since the resulting log is the same. On a full disk it must, because it frees the space that the entries
// wait for.
//
// The value is the lowest index of the waiting entries, or 0 if nothing may overtake them.
type backlog map[layout.CopysetID]uint64

func (l backlog) add(u *raftlog.Update) {
	first, ok := l[u.Copyset]
	if !ok {
		first = math.MaxUint64
	}
	switch {
	case u.Reset != nil || u.Remove:
		first = 0
	case len(u.Entries) > 0:
		first = min(first, u.Entries[0].GetIndex())
	}
	l[u.Copyset] = first
}

// passes reports whether an update may be written ahead of the backlog.
func (l backlog) passes(u *raftlog.Update) bool {
	first, ok := l[u.Copyset]
	onlyTruncates := len(u.Entries) == 0 && u.HardState == nil && u.Reset == nil && !u.Remove
	return !ok || (onlyTruncates && u.TruncateTo < first)
}

// wait parks requests until there is space.
func (w *Writer) wait(reqs []request) {
	for i := range reqs {
		w.held.add(&reqs[i].update)
	}
	w.waiting = append(w.waiting, reqs...)
}

// sift parks the requests that have entries, and those that must follow them. It returns the others, for which the log
// has a reserve.
func (w *Writer) sift(reqs []request) (by []request) {
	for i := range reqs {
		if u := &reqs[i].update; len(u.Entries) > 0 || !w.held.passes(u) {
			w.wait(reqs[i : i+1])
			continue
		}
		by = append(by, reqs[i])
	}
	return by
}

// retry writes as many waiting requests as it can. If the disk was full, it reclaims space first.
func (w *Writer) retry(ctx context.Context) {
	if !vfs.IsShortage(w.why) {
		w.hooks.NoSpace()
		w.compact()
	}
	reqs := w.waiting
	w.waiting = nil
	clear(w.held)
	w.write(ctx, reqs)
	w.tried = w.clock.Now()
}

// giveUp fails the requests that are still waiting.
func (w *Writer) giveUp() {
	reqs := w.waiting
	w.waiting = nil
	clear(w.held)
	for i := range reqs {
		w.log.Unload(&reqs[i].update)
	}
	w.complete(reqs, w.why)
}
