package notify

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// TestOutboxOfEarlierRelease: release 0.3.0 writes an outbox without episodes. What it has announced is not announced again,
// what it has queued is sent, and both get their end.
func TestOutboxOfEarlierRelease(t *testing.T) {
	const record = `{"told": {
		"machine-down m2": {"state": "started", "incident": "a", "alarm": "machine-down", "subject": "m2", "severity": "warning", "title": "Down"},
		"no-quorum ": {"state": "started", "incident": "b", "alarm": "no-quorum", "severity": "critical", "title": "Stopped"}},
		"waiting": [{"state": "started", "incident": "b", "alarm": "no-quorum", "severity": "critical", "title": "Stopped", "text": "Why."}]}`
	simulate(t, func(w *world) {
		w.addEmail("mail", "")
		var b metastore.Batch
		b.Put(outboxTable, w.n.senders()[0].ID, json.RawMessage(record))
		if err := w.store.Commit(w.term, &b); err != nil {
			t.Fatal(err)
		}
		w.failOver()
		w.pass(2*time.Minute, "machine-down m2 > no-quorum")
		if text := w.expect("mail", "started no-quorum")[0].text(chatTextMax, plain); !strings.HasPrefix(text, "[ashlar ] CRITICAL: Stopped\n\nWhy.\n") {
			t.Error(text)
		}
		w.pass(time.Minute)
		w.expectIncidents("mail", "ended warning Down (m2), ended critical Stopped")
	})
}
