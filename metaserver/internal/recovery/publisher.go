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
	// is stored every metadataEvery. Both documents are stored every refreshEvery in any case.
	metadataSoon, metadataEvery, refreshEvery = 10 * time.Second, 10 * time.Minute, 24 * time.Hour
	// retryMin and retryMax bound the backoff after a failure.
	retryMin, retryMax = 2 * time.Second, 5 * time.Minute
	// documentsKept is the number of documents of each kind that a repository keeps.
	documentsKept = 50
	// documentMax limits a document, in bytes, so that it fits into a message to a worker.
	documentMax = 60 << 20
)

// Publisher stores the cluster's description and metadata in each writable repository.
type Publisher struct {
	o  Options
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
	// id is that of the newest document, or empty if that is not known yet.
	id                    string
	description, metadata version
	described, backedUp   time.Time
}

// outbox is the state of one repository.
type outbox struct {
	published
	repositoryID string
	busy         bool
	// After a failure, the next attempt waits until retry.
	err   error
	pause time.Duration
	retry time.Time
}

// NewPublisher returns a Publisher that does nothing until Run is called.
func NewPublisher(o Options) *Publisher {
	p := &Publisher{o: o}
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

// due reports whether the description has to be stored, and whether the metadata has to be stored with it.
func (s *published) due(v version, now time.Time) (description, metadata bool) {
	age := now.Sub(s.backedUp)
	recordsChanged := s.metadata.changes != v.changes && age >= metadataEvery
	descriptionChanged := s.metadata.description != v.description && age >= metadataSoon
	metadata = age >= refreshEvery || recordsChanged || descriptionChanged

	descriptionDue := s.description.description != v.description && now.Sub(s.described) >= describeEvery
	return metadata || descriptionDue, metadata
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
		due, metadata := b.due(v, now)
		if !due || r.ReadOnly || b.busy || now.Before(b.retry) {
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

// publish stores the description, and then the metadata under the same id. It updates s after each step.
func (p *Publisher) publish(ctx context.Context, repository string, s *published, metadata bool) error {
	if s.id == "" { // the new documents must sort last, even if the clock has gone back
		r, err := p.o.Jobs.Ask(ctx, repository, getDescriptions(p.o.Jobs.Cluster()))
		if err != nil {
			return err
		}
		for _, d := range r.GetDocuments() {
			s.id = d.GetId()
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
	d.UnixMs = now.UnixMilli()
	d.LastBackup = last
	s.id = p.o.Jobs.DocumentID(s.id)
	content, err := d.encode()
	if err == nil {
		err = p.put(ctx, repository, kindDescription, s.id, content)
	}
	if err != nil {
		return err
	}
	s.description, s.described = v, now
	if !metadata {
		return nil
	}
	var file bytes.Buffer
	if err := p.o.Backup(ctx, &file); err != nil {
		return err
	}
	if err := p.put(ctx, repository, kindMetadata, s.id, file.Bytes()); err != nil {
		return err
	}
	s.metadata, s.backedUp = v, now
	return nil
}

func (p *Publisher) put(ctx context.Context, repository, kind, id string, content []byte) error {
	if len(content) > documentMax {
		return fmt.Errorf("the %s has %d MiB, but the limit is %d MiB: use ashlar metadata backup instead", kind, len(content)>>20, documentMax>>20)
	}
	_, err := p.o.Jobs.Ask(ctx, repository, &metav1.WorkSpec{Work: &metav1.WorkSpec_PutDocument{
		PutDocument: &metav1.PutDocumentWork{Kind: kind, Id: id, Content: content, Keep: documentsKept},
	}})
	return err
}

func getDescriptions(cluster string) *metav1.WorkSpec {
	return &metav1.WorkSpec{Work: &metav1.WorkSpec_GetDocument{GetDocument: &metav1.GetDocumentWork{Kind: kindDescription, Cluster: cluster}}}
}
