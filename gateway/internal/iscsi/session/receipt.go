package session

import "github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"

// OnReceipt implements backend.Command.
func (t *Task) OnReceipt(notify func(received bool)) { t.onReceipt = append(t.onReceipt, notify) }

// receipt is a response that the initiator has not acknowledged yet.
type receipt struct {
	statSN    pdu.StatSN
	onReceipt receiptFuncs
}

// receiptFuncs are the callbacks that Task.OnReceipt has registered for one status.
type receiptFuncs []func(received bool)

func (r receiptFuncs) notify(received bool) {
	for _, f := range r {
		f(received)
	}
}
