package noquorum

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/notify"
)

// deliverMax is how long after an outage its messages are still retried.
const deliverMax = time.Hour

// messenger notifies the channels of one outage and of its end. It is a notify.Notifier of its own, with a single alarm.
type messenger struct {
	notifier *notify.Notifier
	hold     time.Duration
	// stop ends the deliveries, and waits for them.
	stop func()
	// alarm is the outage as it was last described, and ended is when it ended, or zero.
	alarm notify.Alarm
	ended time.Time
}

// startMessenger continues with the outboxes in o.File, if that exists. The caller must call stop.
func startMessenger(ctx context.Context, o *Options, m *metadata, since time.Time) (*messenger, error) {
	sealer, err := o.Sealer()
	if err != nil {
		return nil, err
	}
	store := &fileStore{log: o.Log, file: o.File, channels: m.channels, outboxes: map[string][]byte{}}
	store.read()
	notifier, err := notify.Open(ctx, notify.Options{
		Store: store, Log: o.Log, Sealer: sealer, Hold: o.Hold, Cluster: notify.Cluster{Name: o.Cluster, ID: m.cluster},
	})
	if err != nil {
		return nil, err
	}
	for _, channel := range notifier.List() {
		if channel.Heartbeat == 0 {
			continue
		}
		if err := notifier.Remove(ctx, channel.Name); err != nil {
			return nil, err
		}
	}
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { _ = notifier.Run(ctx, func() bool { return true }) }) // it returns ctx's error
	stop := func() {
		cancel()
		wg.Wait()
	}
	return &messenger{notifier: notifier, hold: o.Hold, stop: stop, alarm: notify.Alarm{Since: since, Shown: since}}, nil
}

// raise says that the outage lasts. incident is nil while that is all that is known.
func (m *messenger) raise(incident *metav1.Incident) {
	if incident != nil {
		if !m.ended.IsZero() && time.Since(m.ended) >= m.hold { // the end has been notified, so this is another outage
			m.alarm.Since = time.Now()
			m.alarm.Shown = m.alarm.Since
		}
		m.alarm.ID = incident.GetId()
		m.alarm.Severity = events.Critical
		m.alarm.Title = incident.GetTitle()
		m.alarm.Text = incident.GetText() + " " + incident.GetImpact()
		m.alarm.Remedy = incident.GetRemedy()
		m.alarm.PartOf = &notify.Incident{
			Cause: m.alarm.ID, Title: m.alarm.Title, Text: incident.GetText(), Impact: incident.GetImpact(), Remedy: m.alarm.Remedy,
			Volumes: incident.GetVolumes(), VolumeCount: int(incident.GetVolumeCount()),
		}
		m.ended = time.Time{}
	}
	switch {
	case !m.ended.IsZero():
		m.notifier.Update(notify.State{Settled: true})
	case m.alarm.ID != "":
		m.notifier.Update(notify.State{Alarms: []notify.Alarm{m.alarm}, Settled: true})
	}
}

// end says that a metaserver is active. It reports whether nothing is left to send.
func (m *messenger) end() bool {
	if m.ended.IsZero() {
		m.ended = time.Now()
	}
	m.notifier.Update(notify.State{Settled: true})
	queued := slices.ContainsFunc(m.notifier.List(), func(c notify.Info) bool { return c.Queued > 0 })
	return time.Since(m.ended) > 2*m.hold && (!queued || time.Since(m.ended) > deliverMax)
}

// fileStore is a notify.Store with the channels of a backup. It keeps their outboxes in a file.
type fileStore struct {
	log  *zap.Logger
	file string
	// channels and outboxes have the records by TABLE/KEY. The Notifier serializes its calls.
	channels, outboxes map[string][]byte
}

// read loads the outboxes. Without them, a notification may be repeated.
func (s *fileStore) read() {
	var outboxes map[string][]byte
	text, err := os.ReadFile(s.file)
	if err == nil {
		err = json.Unmarshal(text, &outboxes)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.log.Warn("cannot read which notifications were sent", zap.Error(err))
	}
	maps.Copy(s.outboxes, outboxes)
}

// Load implements notify.Store.
func (s *fileStore) Load(_ context.Context, table string, f func(key string, value []byte) error) error {
	for _, records := range []map[string][]byte{s.channels, s.outboxes} {
		for name, value := range records {
			key, ok := strings.CutPrefix(name, table+"/")
			if !ok {
				continue
			}
			if err := f(key, value); err != nil {
				return err
			}
		}
	}
	return nil
}

// Commit implements notify.Store. It does not fail, because a full disk must not keep a notification from being sent.
func (s *fileStore) Commit(_ context.Context, b *metastore.Batch) error {
	b.ApplyTo(s.outboxes)
	text, err := json.Marshal(s.outboxes)
	if err == nil {
		err = atomicfile.Write(s.file, text, 0o600)
	}
	if err != nil {
		s.log.Warn("cannot save which notifications were sent", zap.Error(err))
	}
	return nil
}
