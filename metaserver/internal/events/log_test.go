package events

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/storetest"
)

// begin starts a term, and returns its Log and a function that ends it.
func begin(t *testing.T, store *storetest.Store) (*Log, func()) {
	l := New(store, zap.NewNop())
	ctx, cancel := context.WithCancel(t.Context())
	go l.Run(ctx) //nolint:errcheck // it is ctx's error
	return l, func() { cancel(); synctest.Wait() }
}

func list(t *testing.T, l *Log, f Filter) []Event {
	t.Helper()
	page, err := l.List(t.Context(), f, 2*eventsMax)
	if err != nil {
		t.Fatal(err)
	}
	return page.Events
}

func texts(all []Event) string {
	var out []string
	for _, e := range slices.Backward(all) {
		out = append(out, e.Text)
	}
	return strings.Join(out, " ")
}

// TestFailover: the next term has the events in order, even if its clock is behind and a record is damaged.
func TestFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &storetest.Store{}
		var b metastore.Batch
		future := uint64(time.Now().Add(time.Hour).UnixMicro())
		b.Put(table, key(future), Event{ID: future, Kind: Task, Severity: Info, Text: "a"})
		b.Put(table, "damaged", "text")
		if err := store.Commit(t.Context(), &b); err != nil {
			t.Fatal(err)
		}
		for _, text := range []string{"b", "c"} {
			l, end := begin(t, store)
			l.Record(Event{Kind: Task, Text: text}) // before or after the history is read
			time.Sleep(time.Second)
			end()
		}
		l, _ := begin(t, store)
		if got := texts(list(t, l, Filter{})); got != "a b c" || len(store.Table(table)) != 3 {
			t.Errorf("events %q in %d records", got, len(store.Table(table)))
		}
	})
}

func TestFilters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, _ := begin(t, &storetest.Store{})
		synctest.Wait()
		for _, e := range []Event{
			{Kind: Alarm, Severity: Critical, Machine: "m1", Text: "a"},
			{Kind: Task, Machine: "m2", Text: "b"},
			{Kind: Alarm, Severity: Warning, Machine: "m2", Text: "c"},
			{Kind: Daemon, Text: "d"},
		} {
			time.Sleep(time.Minute)
			l.Record(e)
		}
		all := list(t, l, Filter{})
		for want, f := range map[string]Filter{
			"a c": {Severity: Warning}, "b c": {Machine: "m2"}, "b d": {Kinds: []Kind{Task, Daemon}}, "c d": {Since: time.Now().Add(-time.Minute)},
			"a b": {Before: all[1].ID}, "d": {After: all[1].ID}, "": {Machine: "m2", Severity: Critical},
		} {
			if got := texts(list(t, l, f)); got != want {
				t.Errorf("%+v selects %q, want %q", f, got, want)
			}
		}
		for limit, more := range map[int]bool{1: true, 2: false} {
			if p, _ := l.List(t.Context(), Filter{Machine: "m2"}, limit); len(p.Events) != limit || p.More != more || p.Last != all[0].ID {
				t.Errorf("limit %d: %+v", limit, p)
			}
		}
	})
}

// TestBurst: the events of 1,000 failing disks are counted, take few transactions, and suppress no others.
func TestBurst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &storetest.Store{}
		l, _ := begin(t, store)
		synctest.Wait()
		for i := range 1000 {
			l.Record(Event{Kind: Alarm, Severity: Warning, Subject: "disk-failed"})
			l.Record(Event{Kind: Daemon, Subject: fmt.Sprint("chunkserver ", i)})
		}
		l.Record(Event{Kind: Alarm, Severity: Warning, Subject: "machine-down", Machine: "m1", Text: "a"})
		l.Record(Event{Kind: Daemon, Severity: Warning, Subject: "gateway m1", Machine: "m1", Text: "b"})
		time.Sleep(summaryAfter + time.Second)
		total := 0
		all := list(t, l, Filter{})
		for _, e := range all {
			total += int(max(e.Omitted, 1))
		}
		if want := sourceRate.burst + classRate.burst + 4; len(all) != want || total != 2002 || store.Commits() > 10 {
			t.Errorf("%d events (want %d) stand for %d, in %d transactions", len(all), want, total, store.Commits())
		}
		if got := texts(list(t, l, Filter{Machine: "m1"})); got != "a b" {
			t.Errorf("the other events are %q", got)
		}
	})
}

// TestCapacity: sources that never stop stay within the capacity in etcd, and displace only their own events.
func TestCapacity(t *testing.T) {
	for name, size := range map[string]int{"count": 1, "bytes": 5 * textMax} {
		t.Run(name, func(t *testing.T) {
			if testing.Short() && name == "count" {
				t.Skip("long test: run make test-long")
			}
			synctest.Test(t, func(t *testing.T) {
				store := &storetest.Store{}
				l := New(store, zap.NewNop())
				if err := l.load(t.Context()); err != nil {
					t.Fatal(err)
				}
				l.Record(Event{Kind: Alarm, Subject: "no-quorum", Machine: "m1", Text: "a"})
				l.Record(Event{Kind: Upgrade, Machine: "m1", Text: "b"})
				text := strings.Repeat("x", size)
				for i := range min(eventsMax, bytesMax/min(size, textMax))/2 + 100 {
					time.Sleep(sourceRate.interval)
					l.Record(Event{Kind: Alarm, Subject: "disk-slow", Text: text})
					l.Record(Event{Kind: Task, Subject: fmt.Sprint(i), Text: text})
					if i%1000 == 0 && l.Flush(t.Context()) != nil {
						t.Fatal("not stored")
					}
				}
				if err := l.Flush(t.Context()); err != nil {
					t.Fatal(err)
				}
				records := store.Table(table)
				bytes := 0
				for _, r := range records {
					bytes += len(r)
				}
				if len(records) > eventsMax || bytes > bytesMax || len(records) < eventsMax && bytes < bytesMax*9/10 || len(records) != len(list(t, l, Filter{})) {
					t.Errorf("%d records with %d bytes", len(records), bytes)
				}
				if got := texts(list(t, l, Filter{Machine: "m1"})); got != "a b" {
					t.Errorf("the oldest events are %q", got)
				}
			})
		})
	}
}

// TestFullEtcd: events are listed while etcd rejects them, and stored when it has space again.
func TestFullEtcd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &storetest.Store{}
		store.SetFault(storetest.Full)
		l, end := begin(t, store)
		l.Record(Event{Kind: Alarm, Text: "a"})
		time.Sleep(time.Minute)
		if got := texts(list(t, l, Filter{})); got != "a" || len(store.Table(table)) != 0 {
			t.Fatalf("events %q", got)
		}
		store.SetFault(nil)
		time.Sleep(time.Second)
		end()
		if l, _ = begin(t, store); texts(list(t, l, Filter{})) != "a" {
			t.Error("the event was not stored")
		}
	})
}
