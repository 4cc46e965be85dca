package portal

import (
	"sync"
	"time"
)

// failedLogMax bounds the failed logins that are logged in a second. Any host that can connect can cause one.
const failedLogMax = 10

// failedLog decides which failed logins are logged.
type failedLog struct {
	mu struct {
		sync.Mutex
		second int64 // since 1970
		logged int   // in it
		hidden uint64
	}
}

// pass reports whether to log a failed login, and how many were not logged since the last logged one.
func (f *failedLog) pass(now time.Time) (hidden uint64, ok bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if s := now.Unix(); s != f.mu.second {
		f.mu.second, f.mu.logged = s, 0
	}
	if f.mu.logged == failedLogMax {
		f.mu.hidden++
		return 0, false
	}
	f.mu.logged++
	hidden, f.mu.hidden = f.mu.hidden, 0
	return hidden, true
}
