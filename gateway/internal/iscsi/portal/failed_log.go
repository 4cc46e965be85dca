package portal

import (
	"sync"
	"time"
)

// failedLogMax limits the failed logins that are logged per second. Any host that can connect can cause one.
const failedLogMax = 10

// failedLog rate-limits the logging of failed logins.
type failedLog struct {
	mu struct {
		sync.Mutex
		second int64 // since 1970
		logged int   // in that second
		hidden uint64
	}
}

// pass reports whether to log a failed login, and how many were suppressed since the last one logged.
func (f *failedLog) pass(now time.Time) (hidden uint64, ok bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if s := now.Unix(); s != f.mu.second {
		f.mu.second = s
		f.mu.logged = 0
	}
	if f.mu.logged == failedLogMax {
		f.mu.hidden++
		return 0, false
	}
	f.mu.logged++
	hidden = f.mu.hidden
	f.mu.hidden = 0
	return hidden, true
}
