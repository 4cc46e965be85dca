package metaclient

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// awaitedTimeout bounds the ShowAwaited call to a metaserver.
const awaitedTimeout = 400 * time.Millisecond

// lastLookBefore is how long before its deadline a call asks what it is waiting for. Afterwards the metaserver no longer knows.
const lastLookBefore = awaitedTimeout + 100*time.Millisecond

// pendingCall is a call in progress. It reports what the call is waiting for.
type pendingCall struct {
	c       *Client
	request string

	mu sync.Mutex
	// said holds the failure reason of each metaserver that did not respond, by address.
	said map[string]string
	// awaited is the result of look.
	awaited string
}

// answered records the result of an attempt.
func (a *pendingCall) answered(addr string, err error) {
	if err == nil {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.said[addr] = reason(err)
}

// ask asks the current metaserver what the call is waiting for.
func (a *pendingCall) ask(ctx context.Context) (addr, what string, err error) {
	ctx, cancel := context.WithTimeout(ctx, awaitedTimeout)
	defer cancel()
	r := &metav1.ShowAwaitedReply{}
	addr, conn, err := a.c.conn()
	if err == nil {
		err = conn.Invoke(sideCall(ctx), metav1.Admin_ShowAwaited_FullMethodName, &metav1.ShowAwaitedRequest{Request: a.request}, r)
	}
	return addr, r.GetAwaited(), err
}

// look notes what the call is waiting for, for its error.
func (a *pendingCall) look(ctx context.Context) {
	_, what, _ := a.ask(ctx) // the call's own error says if the metaserver does not respond
	a.mu.Lock()
	defer a.mu.Unlock()
	a.awaited = what
}

func (a *pendingCall) lastAwaited() string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.awaited
}

// text describes what the call is waiting for, according to the current metaserver. If that one does not respond, it
// lists the metaservers with their failure reasons.
func (a *pendingCall) text(ctx context.Context) string {
	addr, what, err := a.ask(ctx)
	switch {
	case err == nil && what != "":
		return what + " to answer"
	case err == nil:
		return "the metaserver at " + addr + " to answer"
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.said[addr] == "" {
		a.said[addr] = reason(err)
	}
	var all []string
	for _, addr := range slices.Sorted(maps.Keys(a.said)) {
		all = append(all, addr+" "+a.said[addr])
	}
	return "a metaserver: " + strings.Join(all, "; ")
}

// reason explains why a metaserver did not serve a call, as the rest of a sentence that starts with its name.
func reason(err error) string {
	if n, ok := notActive(err); ok {
		if n.GetActive() != "" {
			return fmt.Sprintf("is a standby, and the active one, %s, does not answer", n.GetActive())
		}
		if n.GetIncident() != nil {
			return "reports an outage (" + n.GetIncident().GetTitle() + ")"
		}
		if n.GetWhy() != "" {
			return "cannot be active: " + n.GetWhy()
		}
		return "is a standby and knows of no active one (is etcd reachable?)"
	}
	return Unanswered(err)
}

// dialErrors are the kernel and resolver errors that are worth showing.
var dialErrors = []string{"connection refused", "no such host", "no route to host", "network is unreachable"}

// Unanswered explains why a daemon did not respond, as the rest of a sentence that starts with its name.
func Unanswered(err error) string {
	st := status.Convert(err)
	if st.Code() == codes.Unavailable && !strings.HasPrefix(st.Message(), "connection error") {
		return "does not answer: " + st.Message()
	}
	for _, e := range dialErrors {
		if strings.Contains(st.Message(), e) {
			return "does not answer: " + e
		}
	}
	return "does not answer"
}
