package metastore

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"sync"
)

// requestTable holds the names of the last calls that changed something.
const requestTable = "request"

// requestsMax limits the number of stored names. A call is retried for only a few seconds.
const requestsMax = 1000

// ErrAlreadyApplied is returned, and nothing is written, if an earlier attempt of the call has already made its change.
var ErrAlreadyApplied = errors.New("metastore: the call has already made its change")

// requestKey is the context key of an attempt.
type requestKey struct{}

// Request identifies a call across its attempts.
type Request struct {
	// Name is chosen by the caller, so different calls can have the same one.
	Name string
	// Digest is a hash of the name, the caller, the method and the request.
	Digest string
}

// attempt is one attempt of a call.
type attempt struct {
	Request
	// made is set once the attempt has made its change; its further commits are follow-ups. The holder of the Store's
	// turn owns it.
	made bool
}

// WithRequest returns a context for the commits of one attempt of a call. Of all attempts with the same name, only one
// takes effect, even across failovers. An empty name disables this check. For a name that a client chose, use
// Store.Attempt.
func WithRequest(ctx context.Context, name string) context.Context {
	return context.WithValue(ctx, requestKey{}, &attempt{Request: Request{Name: name, Digest: name}})
}

// Bookkeeping returns a context whose commits are not attributed to the call: they have no audit entry, and a retry may
// redo them.
func Bookkeeping(ctx context.Context) context.Context {
	return WithEntry(WithRequest(ctx, ""), nil)
}

// randomName matches the names that storage/metaclient generates.
var randomName = regexp.MustCompile(`^[0-9a-f]{32}$`)

// Attempt is like WithRequest for a call that may share its name with other calls. id identifies the call in the
// records that it writes. Call end when the attempt is over.
//
// id is the name if that is random and no other call is known to use it, and otherwise the digest. All metaservers must
// choose the same, because a retry may reach another one.
func (s *Store) Attempt(ctx context.Context, q Request) (in context.Context, id string, end func()) {
	a := &attempt{Request: q}
	r := &s.requests
	r.Lock()
	defer r.Unlock()
	shared := false
	for i := range r.places {
		shared = shared || r.places[i].Name == q.Name && r.places[i].Digest != q.Digest
	}
	for other := range r.running {
		shared = shared || other.Name == q.Name && other.Digest != q.Digest
	}
	r.running[a] = true
	id = q.Digest
	if !shared && randomName.MatchString(q.Name) {
		id = q.Name
	}
	return context.WithValue(ctx, requestKey{}, a), id, func() {
		r.Lock()
		defer r.Unlock()
		delete(r.running, a)
	}
}

// requestRecord is one slot of requestTable.
type requestRecord struct {
	Name   string `json:"name"`
	Digest string `json:"digest,omitempty"`
	// Txn is the number of the call's transaction.
	Txn uint64 `json:"txn"`
}

// requests holds the most recent calls in a ring of requestsMax slots.
type requests struct {
	sync.Mutex
	places  [requestsMax]requestRecord
	running map[*attempt]bool
	next    int // the next slot; the holder of the Store's turn owns it
}

// set stores a record in its slot and advances next past it.
func (r *requests) set(place int, rec requestRecord) {
	r.Lock()
	defer r.Unlock()
	r.places[place] = rec
	r.next = (place + 1) % requestsMax
}

func requestPlace(n int) string { return fmt.Sprintf("%04d", n) }

// loadRequests reads the names.
func (s *Store) loadRequests(ctx context.Context) error {
	s.requests.running = map[*attempt]bool{}
	last := -1
	err := LoadAll(ctx, s, requestTable, func(key string, v *requestRecord) error {
		var n int
		if _, err := fmt.Sscanf(key, "%d", &n); err != nil || n < 0 || n >= requestsMax {
			return nil //nolint:nilerr // a slot that another release uses
		}
		s.requests.places[n] = *v
		if last < 0 || v.Txn > s.requests.places[last].Txn {
			last = n
		}
		return nil
	})
	s.requests.next = (last + 1) % requestsMax
	return err
}

// Applied reports whether a call has already made its change.
func (s *Store) Applied(q Request) bool {
	s.requests.Lock()
	defer s.requests.Unlock()
	return q.Name != "" && slices.ContainsFunc(s.requests.places[:], func(rec requestRecord) bool { return rec.Name == q.Name && rec.Digest == q.Digest })
}

// NameApplied reports whether any call with a name has made its change. It is false for a name that others could guess.
func (s *Store) NameApplied(name string) bool {
	s.requests.Lock()
	defer s.requests.Unlock()
	return randomName.MatchString(name) && slices.ContainsFunc(s.requests.places[:], func(rec requestRecord) bool { return rec.Name == name })
}
