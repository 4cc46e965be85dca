package groupcommit

import (
	"context"
	"time"

	"github.com/ashlar-storage/ashlar/storage/raftlog"
)

// An update with a large entry is set aside until its payloads are durable:
//
//	Post ──► toStore ──► store ──► toSync ──► sync ──► queue ──► Append
//
// The next payloads are stored while the last ones are synced and appended. A sync begins only when the updates of the
// previous one are in the log, which makes batches larger: one sync for many payloads is cheaper than one for each.
//
// Invariant: an update is queued for Append as soon as its own payloads are durable and the earlier updates of its
// copyset are queued. So a small update never waits for a sync of payloads that its copyset has no part in.

const (
	// unsyncedMax is the size of the stored payloads that wait for a sync, in bytes, at which no more are stored. It is
	// reached only while the log is stalled or full.
	unsyncedMax = 32 << 20
	// idleEvery is how often store and sync check for work without being woken.
	idleEvery = time.Hour
)

// aside is a request with payloads, or one that must follow such a request.
type aside struct {
	request
	// ready is set if it has no payloads, or they are durable.
	ready bool
}

// payloads is the state of the requests that are set aside. Writer.mu guards it, including the requests.
type payloads struct {
	aside           []*aside // all, in the order of Post
	behind          backlog  // of aside
	toStore, toSync []*aside
	unsynced        int64 // bytes in toSync
	unwritten       int   // requests with payloads that are queued but not written yet
}

// add sets a request aside, and reports whether store must be woken.
func (p *payloads) add(r request, large bool) bool {
	a := &aside{request: r, ready: !large}
	p.aside = append(p.aside, a)
	p.behind.add(&a.update)
	if large {
		p.toStore = append(p.toStore, a)
	}
	return large && len(p.toStore) == 1
}

// pass appends the requests that need wait no longer to queue.
func (p *payloads) pass(queue []request) []request {
	clear(p.behind)
	rest := p.aside[:0]
	for _, a := range p.aside {
		if !a.ready || !p.behind.passes(&a.update) {
			p.behind.add(&a.update)
			rest = append(rest, a)
			continue
		}
		queue = append(queue, a.request)
		if a.loaded {
			p.unwritten++
		}
	}
	clear(p.aside[len(rest):])
	p.aside = rest
	return queue
}

func updatesOf(batch []*aside) []raftlog.Update {
	updates := make([]raftlog.Update, len(batch))
	for i, a := range batch {
		updates[i] = a.update
	}
	return updates
}

// store writes the payloads of toStore, until ctx is done and none is left.
func (w *Writer) store(ctx context.Context) {
	for {
		ended := ctx.Err() != nil // Run then writes nothing until all are passed on
		var batch []*aside
		w.mu.Lock()
		if w.mu.unsynced < unsyncedMax || ended {
			batch = w.mu.toStore
			w.mu.toStore = nil
		}
		for _, a := range batch {
			a.loaded = true
		}
		updates := updatesOf(batch)
		w.mu.Unlock()
		if len(batch) == 0 {
			if ended {
				return
			}
			w.storeBell.Wait(ctx, w.clock.Now()+idleEvery)
			continue
		}
		w.log.StoreTails(updates)
		w.mu.Lock()
		for i, a := range batch {
			a.update = updates[i]
			w.mu.unsynced += a.bytes
		}
		w.mu.toSync = append(w.mu.toSync, batch...)
		due := w.mu.unwritten == 0
		w.mu.Unlock()
		if due {
			w.syncBell.Ring()
		}
	}
}

// sync makes the payloads of toSync durable and queues their requests, until ctx is done and none is left.
func (w *Writer) sync(ctx context.Context) {
	for {
		ended := ctx.Err() != nil
		var batch []*aside
		w.mu.Lock()
		if w.mu.unwritten == 0 || ended {
			if w.mu.unsynced >= unsyncedMax {
				w.storeBell.Ring()
			}
			batch = w.mu.toSync
			w.mu.toSync = nil
			w.mu.unsynced = 0
		}
		updates := updatesOf(batch)
		w.mu.Unlock()
		if len(batch) == 0 {
			if ended {
				return
			}
			w.syncBell.Wait(ctx, w.clock.Now()+idleEvery)
			continue
		}
		w.log.SyncTails(updates)
		w.mu.Lock()
		for i, a := range batch {
			a.update = updates[i]
			a.ready = true
		}
		w.mu.queue = w.mu.pass(w.mu.queue)
		w.mu.Unlock()
		w.bell.Ring()
	}
}

// wrote resumes sync once all requests that it passed on are written.
func (w *Writer) wrote(reqs []request) {
	loaded := 0
	for i := range reqs {
		if reqs[i].loaded {
			loaded++
		}
	}
	if loaded == 0 {
		return
	}
	w.mu.Lock()
	w.mu.unwritten -= loaded
	due := w.mu.unwritten == 0 && len(w.mu.toSync) > 0
	w.mu.Unlock()
	if due {
		w.syncBell.Ring()
	}
}
