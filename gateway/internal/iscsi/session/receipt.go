package session

import (
	"context"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
)

// OnReceipt registers known for the status of the command of ctx. ctx is the context that the backend got, or one
// derived from it. The argument is true when the initiator has acknowledged the status. It is false when the status
// is dropped, or its connection ends before the acknowledgement.
//
// Only the goroutine that executes the command may call OnReceipt. known is called at most once, with the session's
// mutex held. It must return at once and must not call into a Session.
func OnReceipt(ctx context.Context, known func(received bool)) {
	if t, _ := ctx.Value(taskKey{}).(*Task); t != nil {
		t.known = append(t.known, known)
	}
}

// receipt is a response that the initiator may not have seen yet.
type receipt struct {
	statSN pdu.StatSN
	known  receivers
}

// receivers are the functions to call with the receipt of a status: see OnReceipt.
type receivers []func(received bool)

func (r receivers) tell(received bool) {
	for _, known := range r {
		known(received)
	}
}
