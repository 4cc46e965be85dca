package recovery

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"sync"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/backuporder"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

const (
	// checkEvery is the interval at which the metadata is checked for changes.
	checkEvery = 500 * time.Millisecond
	// describeShare limits the time spent on descriptions to one part in so many.
	describeShare = 50
	// describeEvery is the shortest interval between two descriptions in a repository.
	describeEvery = 2 * time.Second
	// The metadata follows a new description, but at most every metadataSoon. After other changes, such as snapshots, it
	// is stored every metadataEvery, and in any case every refreshEvery. The stored description is read back that often.
	metadataSoon, metadataEvery, refreshEvery = 10 * time.Second, 10 * time.Minute, 24 * time.Hour
	// retryMin and retryMax bound the backoff after a failure.
	retryMin, retryMax = 2 * time.Second, 5 * time.Minute
	// metadataKept is the number of metadata backups that a repository keeps.
	metadataKept = 50
	// descriptionLife is how long a description is kept after it was replaced, even if there is no backup of its time.
	descriptionLife = 24 * time.Hour
	// documentMax limits a document, in bytes, so that it fits into a message to a worker.
	documentMax = 60 << 20
)

// Publisher stores the cluster's description and metadata in each writable repository.
//
// A description is stored only if it differs from the last one. It is kept until every backup is newer than its successor,
// so a recovery finds one for each time for which it finds a backup.
type Publisher struct {
	o Options
	// retiredKeys returns the seal keys that should no longer open a repository.
	retiredKeys func() [][]byte

	mu struct {
		sync.Mutex
		// outboxes is keyed by the name of the repository.
		outboxes map[string]*outbox
	}
}

// version identifies the content of the documents.
type version struct {
	description [sha256.Size]byte
	// changes is metastore.Store.Changes.
	changes uint64
}

// published is what a repository has received in this term.
type published struct {
	// id is that of the newest document of either kind.
	id string
	// description is the sum of the newest one, and metadata the version of the newest metadata backup.
	description [sha256.Size]byte
	metadata    version
	// checked is when the newest documents were last read, and expired when old descriptions were last deleted.
	described, backedUp, checked, expired time.Time
}

// outbox is the state of one repository.
type outbox struct {
	published
	repositoryID string
	busy         bool
	// changed means that the repository was updated. Its documents may be gone, as after its bucket was emptied.
	changed bool
	// retired is the number of retired seal keys at the last check.
	retired int
	// After a failure, the next attempt waits until retry.
	err   error
	pause time.Duration
	retry time.Time
}

// NewPublisher returns a Publisher that does nothing until Run is called.
func NewPublisher(o Options, retiredKeys func() [][]byte) *Publisher {
	p := &Publisher{o: o, retiredKeys: retiredKeys}
	p.mu.outboxes = map[string]*outbox{}
	o.Jobs.Repositories.Hook(jobs.RepositoryHooks{Changed: p.retryNow, Describe: p.complete})
	return p
}

func (p *Publisher) retryNow(r *jobs.Repository) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if b := p.mu.outboxes[r.Name]; b != nil {
		b.err = nil
		b.pause = 0
		b.retry = time.Time{}
		b.changed = true
	}
}

func (p *Publisher) complete(m *metav1.Repository) {
	p.mu.Lock()
	defer p.mu.Unlock()
	b := p.mu.outboxes[m.GetName()]
	if b == nil || b.repositoryID != m.GetId() {
		return
	}
	if !b.backedUp.IsZero() {
		m.MetadataUnixMs = b.backedUp.UnixMilli()
	}
	if b.err != nil && m.GetError() == "" && !m.GetReadOnly() {
		m.Error = "cannot store the cluster's metadata: " + b.err.Error()
	}
}

// due reports whether there is anything to publish, and whether that includes the metadata.
func (s *published) due(v version, now time.Time) (anything, metadata bool) {
	age := now.Sub(s.backedUp)
	recordsChanged := s.metadata.changes != v.changes && age >= metadataEvery
	descriptionChanged := s.metadata.description != v.description && age >= metadataSoon
	metadata = age >= refreshEvery || recordsChanged || descriptionChanged

	descriptionDue := s.description != v.description && now.Sub(s.described) >= describeEvery
	return metadata || descriptionDue || now.Sub(s.checked) >= refreshEvery, metadata
}

// Run publishes the documents until ctx is done.
func (p *Publisher) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	var v version
	var next time.Time
	step := func(ctx context.Context) error {
		all := p.o.Jobs.Repositories.All()
		start := time.Now()
		changes := p.o.Store.Changes()
		if len(all) > 0 && (next.IsZero() || changes != v.changes && start.After(next)) {
			v = version{p.o.describe().sum(), changes}
			next = start.Add(describeShare * time.Since(start))
		}
		p.start(ctx, &wg, all, v)
		return nil
	}
	return metastore.Loop{Every: checkEvery, Step: step}.Run(ctx)
}

// start starts to publish to the repositories that are behind v.
func (p *Publisher) start(ctx context.Context, wg *sync.WaitGroup, all []*jobs.Repository, v version) {
	retired := len(p.retiredKeys())
	p.mu.Lock()
	defer p.mu.Unlock()
	old := p.mu.outboxes
	now := time.Now()
	p.mu.outboxes = map[string]*outbox{}
	for _, r := range all {
		b := old[r.Name]
		if b == nil || b.repositoryID != r.ID {
			b = &outbox{repositoryID: r.ID}
		}
		p.mu.outboxes[r.Name] = b
		if (b.changed || b.retired != retired) && !b.busy {
			b.changed = false
			b.retired = retired
			b.checked = time.Time{}
		}
		due, metadata := b.due(v, now)
		if !due || !p.o.Jobs.Repositories.Writable(r) || b.busy || now.Before(b.retry) {
			continue
		}
		b.busy = true
		s := b.published
		wg.Go(func() {
			err := p.publish(ctx, r.Name, &s, metadata)
			p.mu.Lock()
			defer p.mu.Unlock()
			if err != nil && b.err == nil && ctx.Err() == nil {
				p.o.Log.Warn("cannot store the metadata in a repository, retrying", zap.String("repository", r.Name), zap.Error(err))
			}
			b.busy = false
			b.published = s
			b.err = err
			if err == nil {
				b.pause = 0
				return
			}
			b.pause = min(max(2*b.pause, retryMin), retryMax)
			b.retry = time.Now().Add(b.pause)
		})
	}
}

// publish stores the description if it has changed, and then the metadata. It updates s after each step.
func (p *Publisher) publish(ctx context.Context, repository string, s *published, metadata bool) error {
	if time.Since(s.checked) >= refreshEvery {
		if err := p.check(ctx, repository, s); err != nil {
			return err
		}
	}
	// This is read first, so that the description has the volumes of all backups up to it.
	last, err := p.o.Jobs.LastBackupID(ctx)
	if err != nil {
		return err
	}
	now := time.Now()
	v := version{changes: p.o.Store.Changes()}
	d := p.o.describe()
	v.description = d.sum()
	s.id = p.o.Jobs.DocumentID(s.id)
	if v.description != s.description {
		d.UnixMs = now.UnixMilli()
		d.LastBackup = last
		content, err := d.encode()
		if err != nil {
			return err
		}
		s.description = [sha256.Size]byte{} // a failed attempt may take effect
		if err := p.put(ctx, repository, &metav1.PutDocumentWork{Kind: kindDescription, Id: s.id, Content: content}); err != nil {
			return err
		}
		s.description, s.described = v.description, now
	}
	if !metadata {
		return nil
	}

	var file bytes.Buffer
	if err := p.o.Backup(ctx, &file); err != nil {
		return err
	}
	work := &metav1.PutDocumentWork{Kind: kindMetadata, Id: s.id, Content: file.Bytes(), Keep: metadataKept}
	if now.Sub(s.expired) >= refreshEvery {
		if !s.expired.IsZero() {
			work.ExpireDescriptions = p.expiry(s.expired, now)
		}
		s.expired = now // if this is what fails, the next attempt stores the metadata without it
	}
	if err := p.put(ctx, repository, work); err != nil {
		return err
	}
	s.metadata, s.backedUp = v, now
	return nil
}

// check stores the repository's sealed key if that is missing. It reads the newest documents, so that a description that is missing or
// damaged is stored again, and new documents sort last even if the clock has gone back.
func (p *Publisher) check(ctx context.Context, repository string, s *published) error {
	now := time.Now()
	if err := p.o.Jobs.Repositories.StoreKey(ctx, repository, p.retiredKeys()); err != nil {
		return err
	}
	if s.backedUp.IsZero() {
		r, err := p.o.Jobs.Ask(ctx, repository, getDocuments(kindMetadata, p.o.Jobs.Cluster()))
		if err != nil {
			return err
		}
		for _, doc := range r.GetDocuments() {
			s.id = max(s.id, doc.GetId())
		}
	}
	r, err := p.o.Jobs.Ask(ctx, repository, getDescriptions(p.o.Jobs.Cluster()))
	if err != nil {
		return err
	}
	s.description = [sha256.Size]byte{}
	for _, doc := range r.GetDocuments() {
		s.id = max(s.id, doc.GetId())
		if d, err := decodeDescription(doc.GetContent()); err == nil && len(r.GetWarnings()) == 0 {
			s.description = d.sum()
		}
	}
	s.checked = now
	return nil
}

// expiry returns the id before which only the backups in a repository need descriptions. A running backup is not there yet.
func (p *Publisher) expiry(last, now time.Time) string {
	before := dayOld(last, now)
	for _, j := range p.o.Jobs.Jobs() {
		if j.Backup != "" {
			before = min(before, j.Backup)
		}
	}
	return before
}

// dayOld returns an id before which documents are at least descriptionLife old. last is the time of the previous expiry,
// which was that long ago by the monotonic clock. So a jump of the wall clock since then makes no document older.
func dayOld(last, now time.Time) string {
	return min(backuporder.FormatID(last, 0), backuporder.FormatID(now.Add(-descriptionLife), 0))
}

func (p *Publisher) put(ctx context.Context, repository string, w *metav1.PutDocumentWork) error {
	if size := len(w.GetContent()); size > documentMax {
		return fmt.Errorf("the %s has %d MiB, but the limit is %d MiB: use ashlar metadata backup instead", w.GetKind(), size>>20, documentMax>>20)
	}
	_, err := p.o.Jobs.Ask(ctx, repository, &metav1.WorkSpec{Work: &metav1.WorkSpec_PutDocument{PutDocument: w}})
	return err
}

func getDescriptions(cluster string) *metav1.WorkSpec { return getDocuments(kindDescription, cluster) }

func getDocuments(kind, cluster string) *metav1.WorkSpec {
	return &metav1.WorkSpec{Work: &metav1.WorkSpec_GetDocument{GetDocument: &metav1.GetDocumentWork{Kind: kind, Cluster: cluster}}}
}
