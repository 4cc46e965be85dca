//go:build e2e

package faults

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/buckettest"
	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

// requestKind returns the operation of a request and the kind of its object, such as "put data".
func requestKind(q buckettest.Request) string {
	return strings.TrimSpace(string(q.Op) + " " + objectKind(requestObject(q)))
}

// requestObject returns the name of a request's object without the prefix of the repository.
func requestObject(q buckettest.Request) string {
	_, name, _ := strings.Cut(q.Name, "/")
	return name
}

// requestTrap holds one request in the proxy. The request reaches the server when the trap is released, even if its
// client is gone by then.
type requestTrap struct {
	kind     string
	families []string
	// skip is the number of matching requests that pass first.
	skip int
	// request is the number of the request that is held, or 0.
	request                  int
	caught, released, landed chan struct{}
}

func (p *requestTrap) matches(q buckettest.Request) bool {
	parts := strings.Split(requestObject(q), "/")
	return p.request == 0 && requestKind(q) == p.kind && (len(parts) < 3 || slices.Contains(p.families, parts[1]))
}

// requestTraps is the hook of a proxy.
type requestTraps struct {
	mu    sync.Mutex
	traps []*requestTrap
	// faults decides about the requests that no trap holds. It may be nil.
	faults func(buckettest.Request) buckettest.Action
	kinds  map[string]int
	last   time.Time
}

func newRequestTraps(t *testing.T, proxy *buckettest.Proxy) *requestTraps {
	s := &requestTraps{kinds: map[string]int{}}
	proxy.SetHook(s.hook)
	proxy.SetAfter(s.after)
	t.Cleanup(func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, p := range s.traps {
			select {
			case <-p.released:
			default:
				close(p.released)
			}
		}
	})
	return s
}

func (s *requestTraps) hook(q buckettest.Request) buckettest.Action {
	s.mu.Lock()
	s.kinds[requestKind(q)]++
	s.last = time.Now()
	for _, p := range s.traps {
		if !p.matches(q) {
			continue
		}
		p.skip--
		if p.skip < 0 {
			p.request = q.N
			close(p.caught)
			s.mu.Unlock()
			<-p.released
			return buckettest.Pass
		}
	}
	faults := s.faults
	s.mu.Unlock()
	if faults == nil {
		return buckettest.Pass
	}
	return faults(q)
}

func (s *requestTraps) after(q buckettest.Request, _ int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.traps {
		if p.request == q.N {
			close(p.landed)
		}
	}
}

func (s *requestTraps) setFaults(faults func(buckettest.Request) buckettest.Action) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.faults = faults
}

// count returns how many requests of each kind arrive while f runs.
func (s *requestTraps) count(f func()) map[string]int {
	s.mu.Lock()
	clear(s.kinds)
	s.mu.Unlock()
	f()
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.kinds)
}

// quietFor reports whether no request has arrived lately.
func (s *requestTraps) quietFor(d time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Since(s.last) > d
}

// set sets a trap for a request that concerns one of the volumes, or the whole repository.
func (s *requestTraps) set(kind string, skip int, volumes ...*backupVolume) *requestTrap {
	p := &requestTrap{kind: kind, skip: skip, caught: make(chan struct{}), released: make(chan struct{}), landed: make(chan struct{})}
	for _, v := range volumes {
		p.families = append(p.families, v.family)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.traps = append(s.traps, p)
	return p
}

// release removes a trap, and waits until the server has answered the request that it held, if any.
func (r *backupRig) release(p *requestTrap) {
	r.t.Helper()
	r.traps.mu.Lock()
	close(p.released)
	if p.request == 0 {
		p.request = -1
		close(p.landed)
	}
	r.traps.mu.Unlock()
	select {
	case <-p.landed:
	case <-time.After(backupCallMax):
		r.t.Fatalf("the server does not answer the request %q", p.kind)
	}
	r.traps.mu.Lock()
	defer r.traps.mu.Unlock()
	r.traps.traps = slices.DeleteFunc(r.traps.traps, func(other *requestTrap) bool { return other == p })
}

// awaitTrap waits until a trap holds a request. It returns false if the job ends without such a request.
func (r *backupRig) awaitTrap(p *requestTrap, j *metav1.Job) (caught bool) {
	r.t.Helper()
	e2e.Eventually(r.t, fmt.Sprintf("job %d ends or sends the request %q", j.GetId(), p.kind), func() bool {
		select {
		case <-p.caught:
			caught = true
			return true
		default:
			return backupCall(r, r.api.ShowJob, &metav1.ShowJobRequest{Id: j.GetId()}).GetEndedUnixMs() != 0
		}
	})
	return caught
}
