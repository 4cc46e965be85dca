package notify

import (
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// TestDamagedChannel: a record that cannot be read stops neither the term nor the other channels. It is an alarm until it is
// removed.
func TestDamagedChannel(t *testing.T) {
	for _, damaged := range []any{"text", map[string]any{}, map[string]any{"id": "x", "name": "ops", "created": 1}} {
		simulate(t, func(w *world) {
			var b metastore.Batch
			b.Put(channelTable, "x", damaged)
			if err := w.store.Commit(w.term, &b); err != nil {
				t.Fatal(err)
			}
			w.failOver()
			w.pass(time.Minute, "no-gateway")
			w.expect("ops", "started no-gateway")
			w.expect("damaged-x", "")
			if i, _ := w.n.Find("damaged-x"); !i.Broken || !strings.Contains(i.Error, "damaged") {
				t.Errorf("%+v", i)
			}
			if err := w.n.Remove(w.term, "damaged-x"); err != nil || len(w.store.Table(channelTable)) != 1 || len(w.store.Table(outboxTable)) != 1 {
				t.Errorf("the record is still there: %v", err)
			}
		})
	}
}

// TestOtherSealKey: a channel whose secrets cannot be unsealed is an alarm before it has a message to lose, and only in that term.
func TestOtherSealKey(t *testing.T) {
	simulate(t, func(w *world) {
		w.key = "b2"
		w.failOver()
		w.pass(time.Minute)
		if i := w.info(); !i.Broken || !i.Failing || i.FailingSince.IsZero() || !strings.Contains(i.Error, "add it again") {
			t.Errorf("with another key: %+v", i)
		}
		w.key = "a1"
		w.failOver()
		if w.info().Broken || w.info().Failing {
			t.Errorf("with the right key: %+v", w.info())
		}
	})
}

// TestMalformedKeyInCA: the audit log would keep the end of a key that is accepted because it is not valid PEM.
func TestMalformedKeyInCA(t *testing.T) {
	if _, err := certificatesOf("  -----BEGIN PRIVATE KEY-----\n  aHVzaA==\n"); err == nil || !strings.Contains(err.Error(), "private key") {
		t.Error(err)
	}
}
