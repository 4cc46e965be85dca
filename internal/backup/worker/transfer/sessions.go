package transfer

import (
	"context"
	"maps"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// ticketKey is the header with the ticket.
const ticketKey = "ashlar-ticket-bin"

const (
	// ticketBytesMax bounds a ticket.
	ticketBytesMax = 64
	// trustFor is how long a ticket is accepted without asking the metaserver again.
	trustFor = 2 * time.Second
	// resolveTimeout bounds the wait for the metaserver. It is long enough for a failover.
	resolveTimeout = 20 * time.Second
	// A transfer counts as in progress for activeFor after its ticket was checked, and is forgotten after forgetAfter.
	activeFor, forgetAfter = 5 * time.Second, 2 * time.Minute
	// sessionsMax bounds the transfers that are remembered.
	sessionsMax = 1024
)

// session is what a ticket permits. One of snapshot and destination is set.
type session struct {
	snapshot    volumeio.Snapshot
	destination volumeio.Destination
	size        int64
	checked     time.Time
}

// sessions caches the metaserver's answers about tickets.
type sessions struct {
	o Options
	// resolving holds a token during a call to the metaserver, so callers with invalid tickets cannot flood it.
	resolving chan struct{}
	mu        struct {
		sync.Mutex
		byTicket map[string]session
	}
}

func newSessions(o Options) *sessions {
	ss := &sessions{o: o, resolving: make(chan struct{}, 1)}
	ss.mu.byTicket = map[string]session{}
	return ss
}

// find returns the session of a call's ticket, or a gRPC status. If its destination is fenced, it gets a new one.
func (ss *sessions) find(ctx context.Context, fenced volumeio.Destination) (session, error) {
	values := metadata.ValueFromIncomingContext(ctx, ticketKey)
	if len(values) != 1 || len(values[0]) > ticketBytesMax {
		return session{}, status.Error(codes.Unauthenticated, "the call has no ticket")
	}
	if ss.o.Identity.State().GetAccess() == metav1.Access_ACCESS_CLOSED && !trust.CallerOf(ctx).Secure {
		return session{}, status.Error(codes.Unauthenticated, "this cluster requires TLS")
	}
	ticket := values[0]
	if se, ok := ss.cached(ticket, fenced); ok {
		return se, nil
	}
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	select {
	case ss.resolving <- struct{}{}:
		defer func() { <-ss.resolving }()
	case <-ctx.Done():
		return session{}, status.Error(codes.Unavailable, "the metaserver does not respond to it")
	}
	se, ok := ss.cached(ticket, fenced)
	if ok {
		return se, nil
	}
	return ss.resolve(ctx, ticket, se)
}

// cached returns what is known about a ticket, without a fenced destination, and whether that can be used as it is.
func (ss *sessions) cached(ticket string, fenced volumeio.Destination) (session, bool) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	se := ss.mu.byTicket[ticket]
	if fenced != nil && se.destination == fenced {
		return session{}, false
	}
	return se, time.Since(se.checked) < trustFor
}

// resolve checks a ticket with the metaserver, and completes and stores its session.
func (ss *sessions) resolve(ctx context.Context, ticket string, se session) (session, error) {
	a, err := ss.o.Resolve(ctx, &metav1.ResolveTransferRequest{Ticket: []byte(ticket), Grant: se.destination == nil})
	switch {
	case err != nil:
		return session{}, status.Errorf(codes.Unavailable, "it cannot check the ticket: %s", status.Convert(err).Message())
	case a.GetRefusal() != "":
		return session{}, status.Error(codes.Unauthenticated, a.GetRefusal())
	case a.GetVolume().GetVersion() != 0:
		se.snapshot, err = ss.o.Snapshot(a.GetVolume())
	case se.destination == nil:
		se.destination, err = ss.o.Destination(a.GetVolume(), a.GetGrant())
	}
	if err != nil {
		return session{}, statusOf(err)
	}
	se.size = int64(a.GetVolume().GetSize())
	se.checked = time.Now()
	ss.mu.Lock()
	defer ss.mu.Unlock()
	maps.DeleteFunc(ss.mu.byTicket, func(_ string, old session) bool { return time.Since(old.checked) > forgetAfter })
	if _, known := ss.mu.byTicket[ticket]; !known && len(ss.mu.byTicket) >= sessionsMax {
		return session{}, status.Errorf(codes.ResourceExhausted, "it has served %d transfers recently, which is the limit", sessionsMax)
	}
	ss.mu.byTicket[ticket] = se
	return se, nil
}

func (ss *sessions) active() (n int) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	for _, se := range ss.mu.byTicket {
		if time.Since(se.checked) < activeFor {
			n++
		}
	}
	return n
}
