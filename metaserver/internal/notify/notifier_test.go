package notify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/seal"
	"github.com/ashlar-storage/ashlar/metaserver/internal/storetest"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

const hold = 30 * time.Second

// world runs terms on simulated time, with receivers in memory.
type world struct {
	t     *testing.T
	store storetest.Store
	key   string
	n     *Notifier
	// term ends with the term, which began at began.
	term  context.Context
	kill  context.CancelFunc
	began time.Time
	// since has the start of each raised alarm.
	since map[string]time.Time

	mu sync.Mutex
	// receive is the outcome of an attempt; nil accepts all.
	receive  func(ctx context.Context, channel string) (accepted bool, err error)
	attempts map[string]int
	got      map[string][]message
}

func simulate(t *testing.T, f func(*world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, key: "a1", kill: func() {}, attempts: map[string]int{}, got: map[string][]message{}}
		w.failOver()
		w.add("ops", "", 0)
		w.pass(time.Minute)
		f(w)
	})
}

func (w *world) failOver() {
	w.kill()
	synctest.Wait()
	sealer, err := seal.New([]byte(strings.Repeat(w.key, 32)))
	if err != nil {
		w.t.Fatal(err)
	}
	term, kill := context.WithCancel(w.t.Context())
	w.term = term
	w.kill = kill
	w.began = time.Now()
	if w.n, err = Open(term, Options{Store: &w.store, Log: zap.NewNop(), Sealer: sealer, Hold: hold}); err != nil {
		w.t.Fatal(err)
	}
	w.n.send = w.send
	go w.n.Run(term, func() bool { return term.Err() == nil }) //nolint:errcheck // it is the term's error
}

func (w *world) send(ctx context.Context, s *Settings, _ Secrets, m *message) (err error) {
	w.mu.Lock()
	w.attempts[s.Name]++
	accepted := true
	receive := w.receive
	w.mu.Unlock()
	if receive != nil {
		accepted, err = receive(ctx, s.Name)
	}
	if accepted {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.got[s.Name] = append(w.got[s.Name], *m)
	}
	return err
}

func (w *world) setReceiver(f func(context.Context, string) (bool, error)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.receive = f
}

func refuse(context.Context, string) (bool, error) { return false, errors.New("refused") }

func (w *world) add(name string, severity events.Severity, heartbeat time.Duration) {
	s := Settings{Name: name, Severity: severity, Webhook: &Webhook{Heartbeat: heartbeat}, Secrets: Secrets{URL: "http://127.0.0.1:1/hush"}}
	if _, err := w.n.Add(w.term, s); err != nil {
		w.t.Fatal(err)
	}
}

// pass lets time pass while some incidents last, given as "CAUSE + CAUSE > CONSEQUENCE > CONSEQUENCE". Each alarm is
// "ID SUBJECT". A term that has ended is replaced. In its first 5 s a term reports no alarms at all.
func (w *world) pass(d time.Duration, raised ...string) {
	since := map[string]time.Time{}
	var all []Alarm
	for _, incident := range raised {
		parts := strings.Split(incident, " > ")
		causes := strings.Split(parts[0], " + ")
		cause, _, _ := strings.Cut(incident, " ")
		partOf := &Incident{Cause: cause, Title: parts[0]}
		for i, key := range append(causes, parts[1:]...) {
			since[key] = cmp.Or(w.since[key], time.Now())
			id, subject, _ := strings.Cut(key, " ")
			k := alarm.All[slices.IndexFunc(alarm.All, func(k *alarm.Kind) bool { return k.ID == id })]
			all = append(all, Alarm{
				ID: id, Subject: subject, Severity: events.Severity(k.Severity), Title: k.GeneralTitle(), Since: since[key], Shown: since[key], Text: "text",
				PartOf: partOf, Consequence: i >= len(causes),
			})
		}
	}
	w.since = since
	for range d / time.Second {
		if w.term.Err() != nil {
			w.failOver()
		}
		s := State{Settled: time.Since(w.began) >= 10*time.Second}
		if time.Since(w.began) >= 5*time.Second {
			s.Alarms = all
		}
		w.n.Update(s)
		time.Sleep(time.Second)
		synctest.Wait()
	}
}

// take returns the messages that a channel has received since the last call.
func (w *world) take(channel string) []message {
	w.mu.Lock()
	defer w.mu.Unlock()
	defer delete(w.got, channel)
	return w.got[channel]
}

// transcript formats messages as "started a, started b | ended a".
func transcript(all []message) string {
	var out []string
	for _, m := range all {
		var notices []string
		for _, n := range m.Notices {
			notices = append(notices, strings.TrimSpace(n.State+" "+n.ID+" "+n.Subject))
		}
		out = append(out, cmp.Or(strings.Join(notices, ", "), m.Kind))
	}
	return strings.Join(out, " | ")
}

func (w *world) expect(channel, want string) []message {
	w.t.Helper()
	got := w.take(channel)
	if transcript(got) != want {
		w.t.Fatalf("%s has received %q, want %q", channel, transcript(got), want)
	}
	return got
}

func (w *world) info() Info { info, _ := w.n.Find("ops"); return info }

// TestFailoverAtEachStep ends a term before and after each transaction, and before and after each delivery. The receiver gets
// one start and one end, and a second copy only if the delivery was not stored.
func TestFailoverAtEachStep(t *testing.T) {
	for step := range 8 {
		for _, done := range []bool{false, true} {
			simulate(t, func(w *world) {
				var mu sync.Mutex
				steps := 0
				delivered := false
				mayRepeat := false
				dies := func(delivery bool) bool {
					mu.Lock()
					defer mu.Unlock()
					steps++
					if steps-1 == step {
						mayRepeat = delivery && done || !delivery && !done && delivered
						w.kill()
					}
					delivered = delivery
					return steps-1 == step
				}
				w.store.SetFault(func(int) (bool, error) {
					if dies(false) {
						return done, metastore.ErrUnknown
					}
					return true, nil
				})
				w.setReceiver(func(context.Context, string) (bool, error) {
					if dies(true) {
						return done, context.Canceled
					}
					return true, nil
				})
				w.pass(2*time.Minute, "machine-down m2")
				w.pass(2 * time.Minute)
				got := w.take("ops")
				unique := slices.CompactFunc(slices.Clone(got), func(a, b message) bool {
					return a.ID == b.ID && a.text(chatTextMax, plain) == b.text(chatTextMax, plain)
				})
				if transcript(unique) != "started machine-down m2 | ended machine-down m2" || len(got) > 2 != mayRepeat || steps <= step {
					t.Fatalf("step %d of %d, done %v: %q", step, steps, done, transcript(got))
				}
				if unique[0].Notices[0].Incident != unique[1].Notices[0].Incident {
					t.Errorf("step %d: the end is of another incident", step)
				}
			})
		}
	}
}

// TestFailoverAtAnyTime also covers the hold times, and a term that does not know the alarm yet.
func TestFailoverAtAnyTime(t *testing.T) {
	for at := time.Duration(0); at < 2*time.Minute; at += 7 * time.Second {
		simulate(t, func(w *world) {
			w.pass(min(at, time.Minute), "machine-down m2")
			if at < time.Minute {
				w.failOver()
				w.pass(time.Minute-at+10*time.Second, "machine-down m2")
			} else {
				w.pass(at - time.Minute)
				w.failOver()
			}
			w.pass(time.Minute)
			w.expect("ops", "started machine-down m2 | ended machine-down m2")
		})
	}
}

func TestHold(t *testing.T) {
	simulate(t, func(w *world) {
		w.pass(hold-2*time.Second, "disk-slow 1")
		w.pass(2 * hold)
		w.expect("ops", "")
		for range 20 {
			w.pass(5*time.Second, "disk-slow 1")
			w.pass(20 * time.Second)
		}
		w.expect("ops", "started disk-slow 1")
		w.pass(20 * time.Second)
		if n := w.expect("ops", "ended disk-slow 1")[0].Notices[0]; n.Seconds != 19*25+5 {
			t.Errorf("it has lasted %d s", n.Seconds)
		}
		w.pass(10*time.Second, "disk-slow 1")
		w.pass(2 * hold)
		w.expect("ops", "")
	})
}

// TestEscalation: a disk that gets fuller has not recovered. A channel for critical alarms sees only that stage.
func TestEscalation(t *testing.T) {
	simulate(t, func(w *world) {
		w.add("pager", events.Critical, 0)
		w.pass(time.Minute, "disk-filling 1")
		w.pass(time.Minute, "disk-nearly-full 1")
		w.failOver()
		w.pass(time.Minute, "disk-nearly-full 1")
		w.pass(time.Minute, "disk-filling 1")
		w.pass(time.Minute)
		got := w.expect("ops", "started disk-filling 1 | escalated disk-nearly-full 1 | ended disk-nearly-full 1, started disk-filling 1 | ended disk-filling 1")
		if id := got[0].Notices[0].Incident; got[1].Notices[0].Incident != id || got[2].Notices[0].Incident != id {
			t.Error("the stages are not one incident")
		}
		w.expect("pager", "started disk-nearly-full 1 | ended disk-nearly-full 1")
	})
}

// TestReceiverIsDown: attempts back off, the channel becomes an alarm, and nothing is lost across a failover.
func TestReceiverIsDown(t *testing.T) {
	simulate(t, func(w *world) {
		w.setReceiver(refuse)
		w.pass(time.Minute, "disk-slow 1", "disk-slow 2")
		if i := w.info(); !i.Failing || i.Broken || i.Error != "refused" {
			t.Fatalf("%+v", i)
		}
		w.pass(20*time.Minute, "channel-failing channel ops")
		if w.attempts["ops"] > 13 {
			t.Errorf("%d attempts", w.attempts["ops"])
		}
		w.failOver()
		if !w.info().Broken || w.info().Queued != 2 {
			t.Fatalf("%+v", w.info())
		}
		w.pass(10 * time.Minute)
		w.setReceiver(nil)
		if failure, err := w.n.Test(w.term, "ops", "", func(context.Context) error { return nil }); failure != "" || err != nil {
			t.Fatal(failure, err)
		}
		w.pass(10 * time.Second)
		w.expect("ops", "test | started disk-slow 1, started disk-slow 2 | ended disk-slow 1, ended disk-slow 2")
		if i := w.info(); i.Failing || i.Broken || i.Queued != 0 || i.Error != "refused" || i.Delivered.IsZero() {
			t.Errorf("%+v", i)
		}
	})
}

// TestQueueIsBounded: after a long outage the receiver knows the current state, and how many alarms it has missed.
func TestQueueIsBounded(t *testing.T) {
	simulate(t, func(w *world) {
		w.setReceiver(refuse)
		const rounds, each = 4, 60
		for round := range rounds {
			var all []string
			for i := range each {
				all = append(all, fmt.Sprint("disk-slow ", round, "-", i))
			}
			w.pass(40*time.Second, all...)
		}
		w.pass(time.Minute, "no-quorum")
		if i := w.n.senders()[0]; len(i.mu.Changes) != changesMax || len(i.mu.Waiting) > noticesMax {
			t.Fatalf("%d changes and %d notices are waiting", len(i.mu.Changes), len(i.mu.Waiting))
		}
		w.setReceiver(nil)
		w.pass(6*time.Minute, "no-quorum")
		open := map[string]bool{}
		count := 0
		for _, m := range w.take("ops") {
			count += m.Omitted
			for _, n := range m.Notices {
				open[n.ID+n.Subject] = true
				if n.State == ended {
					delete(open, n.ID+n.Subject)
					count++
				}
			}
		}
		if len(open) != 1 || !open["no-quorum"] || count != rounds*each {
			t.Errorf("the receiver knows of %v, and of %d past alarms", open, count)
		}
	})
}

// TestHangingReceiver: it delays neither other channels nor its own removal, and a repeated test sends one message.
func TestHangingReceiver(t *testing.T) {
	simulate(t, func(w *world) {
		w.add("slow", "", 0)
		w.setReceiver(func(ctx context.Context, channel string) (bool, error) {
			if channel == "slow" {
				<-ctx.Done()
			}
			return ctx.Err() == nil, ctx.Err()
		})
		began := time.Now()
		failure := ""
		for range 3 {
			ctx, cancel := context.WithTimeout(w.term, sendTimeout*2/5)
			failure, _ = w.n.Test(ctx, "slow", "request", func(context.Context) error { return nil })
			cancel()
		}
		if failure == "" || w.attempts["slow"] != 1 || time.Since(began) != sendTimeout {
			t.Fatalf("%q after %d attempts", failure, w.attempts["slow"])
		}
		w.pass(40*time.Second, "disk-slow 1")
		w.expect("ops", "started disk-slow 1")
		began = time.Now()
		if err := w.n.Remove(w.term, "slow"); err != nil || time.Since(began) != 0 {
			t.Fatal(err)
		}
		w.pass(time.Minute)
		if w.attempts["slow"] != 2 || len(w.store.Table(outboxTable)) != 1 || len(w.store.Table(channelTable)) != 1 {
			t.Error("the channel is still there")
		}
	})
}

func TestFullEtcd(t *testing.T) {
	simulate(t, func(w *world) {
		w.store.SetFault(storetest.Full)
		w.pass(2*time.Minute, "etcd-full")
		w.expect("ops", "started etcd-full")
		w.store.SetFault(nil)
		w.pass(2 * time.Second)
		w.failOver()
		w.pass(time.Minute)
		w.expect("ops", "ended etcd-full")
	})
}

// TestHeartbeat: a heartbeat channel gets no alarms, and nothing from terms that end too soon to report any.
func TestHeartbeat(t *testing.T) {
	simulate(t, func(w *world) {
		w.add("alive", "", time.Minute)
		w.pass(150*time.Second, "no-quorum")
		w.expect("alive", "heartbeat | heartbeat | heartbeat")
		for range 20 {
			w.failOver()
			w.pass(8 * time.Second)
		}
		w.expect("alive", "")
	})
}

func TestChannels(t *testing.T) {
	simulate(t, func(w *world) {
		for _, record := range w.store.Table(channelTable) {
			if strings.Contains(string(record), "hush") {
				t.Errorf("the URL is stored in clear: %s", record)
			}
		}
		w.pass(time.Minute, "no-gateway")
		for i := range channelsMax - 1 {
			w.add(fmt.Sprint("c", i), "", 0)
		}
		w.pass(10*time.Second, "no-gateway")
		w.expect("c0", "started no-gateway")
		for name, kind := range map[string]apierr.Kind{"ops": apierr.Exists, "more": apierr.Exhausted} {
			if _, err := w.n.Add(w.term, Settings{Name: name, Webhook: &Webhook{}, Secrets: Secrets{URL: "http://127.0.0.1:1"}}); !apierr.Is(err, kind) {
				t.Errorf("%s: %v", name, err)
			}
		}
		w.key = "b2"
		w.failOver()
		w.pass(time.Minute)
		if !strings.Contains(w.info().Error, "seal-key-file") {
			t.Errorf("with another key: %+v", w.info())
		}
	})
}
