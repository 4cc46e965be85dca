package metastore

import (
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
)

const (
	// DefaultAuditMax is the default capacity of the audit log in bytes, an eighth of etcd's default quota.
	DefaultAuditMax = 256 << 20
	// entryOverhead approximates the bytes that an entry takes besides its strings: the key and the JSON syntax.
	entryOverhead = 150
	// throttledMax limits the sign-ins and password changes of one user per throttleWindow, because every role may make
	// them.
	throttledMax, throttleWindow = 100, time.Hour
)

func (e *Entry) size() int64 {
	return int64(entryOverhead + len(e.Caller) + len(e.Address) + len(e.Call) + len(e.Request))
}

// auditSpace limits the size of the audit log by rejecting calls, because deleting entries would let a caller erase its
// traces.
//
// A caller may use as much space as remains free. The first caller that floods the log thus gets half of it and the
// next one a quarter, while callers with few entries can still work, for example to remove the offenders.
type auditSpace struct {
	mu         sync.Mutex
	max, total int64
	byCaller   map[string]int64
	// throttled counts each caller's throttled entries in the period that started at window.
	throttled map[string]int
	window    time.Time
}

func (s *auditSpace) reset(capacity int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.max = capacity
	s.total = 0
	s.byCaller = map[string]int64{}
	s.throttled = map[string]int{}
}

// admit rejects an entry whose caller is over a limit.
func (s *auditSpace) admit(e *Entry, now time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now.Sub(s.window) >= throttleWindow {
		s.window = now
		clear(s.throttled)
	}
	switch {
	case e.Limited && s.byCaller[e.Caller]+e.size() > s.max-s.total:
		return apierr.New(apierr.Exhausted, "%s has used up its share of the audit log, which keeps each entry for 90 days: "+
			"raise audit-max-bytes in the configuration of each metaserver and restart them, or run ashlar as root on a metaserver", e.Caller)
	case e.Throttled && s.throttled[e.Caller] >= throttledMax:
		return apierr.New(apierr.Exhausted, "%s has signed in or set a password %d times within an hour: try again in %d minutes",
			e.Caller, throttledMax, (throttleWindow-now.Sub(s.window))/time.Minute+1)
	}
	return nil
}

// stored counts a new entry.
func (s *auditSpace) stored(e *Entry) {
	s.add(e.Caller, e.size())
	if e.Throttled {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.throttled[e.Caller]++
	}
}

// add changes the space of a caller by bytes, which may be negative.
func (s *auditSpace) add(caller string, bytes int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.total += bytes
	s.byCaller[caller] += bytes
	if s.byCaller[caller] == 0 {
		delete(s.byCaller, caller)
	}
}

// AuditUsage is the space usage of the audit log, in bytes.
type AuditUsage struct {
	Max, Total int64
	// Caller is the caller that uses the most space, and CallerTotal is that space.
	Caller      string
	CallerTotal int64
}

// Usage returns the space in use.
func (a *Audit) Usage() AuditUsage {
	s := &a.space
	s.mu.Lock()
	defer s.mu.Unlock()
	u := AuditUsage{Max: s.max, Total: s.total}
	for caller, bytes := range s.byCaller {
		if bytes > u.CallerTotal {
			u.Caller, u.CallerTotal = caller, bytes
		}
	}
	return u
}
