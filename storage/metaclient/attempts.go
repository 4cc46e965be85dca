package metaclient

import (
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// attempts summarizes the failed attempts of one call. The zero value is a call without any.
type attempts struct {
	// err is the most informative error so far, and addr the metaserver that it came from.
	err  error
	addr string
	// mayHaveApplied is set once an attempt has ended without saying whether the metaserver made the change.
	mayHaveApplied bool
	// redirects counts the redirects that were followed since the last pause, and pause is the length of that one.
	redirects int
	pause     time.Duration
}

// record adds an attempt that failed with a retryable error, and that the call's context did not cut short.
func (a *attempts) record(addr string, err error) {
	code := status.Code(err)
	unanswered := code == codes.DeadlineExceeded || code == codes.Canceled
	// A metaserver's later response replaces its earlier one, whose advice may no longer apply. The response of another
	// metaserver must not hide that advice.
	hidesReason := addr != a.addr && why(a.err) != "" && why(err) == ""
	if a.err == nil || !unanswered && !hidesReason {
		a.addr, a.err = addr, err
	}
	a.mayHaveApplied = a.mayHaveApplied || unanswered || code == codes.Unavailable
}

// nextPause returns how long to wait before the next attempt. A redirect is followed immediately, but at most hopsMax
// times in a row, because standbys with stale state may name each other.
func (a *attempts) nextPause(redirected bool) time.Duration {
	if redirected && a.redirects < hopsMax {
		a.redirects++
		return 0
	}
	a.redirects = 0
	a.pause = min(max(2*a.pause, pauseMin), pauseMax)
	return a.pause
}
