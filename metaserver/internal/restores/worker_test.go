package restores

import (
	"context"
	"sync"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/backups"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs/jobstest"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// bucket is a repository with the content of its backups.
type bucket struct {
	jobstest.Repositories
	mu       sync.Mutex
	contents map[backups.Ref]image
	since    sync.Map
	// edit, if set, changes a manifest before it is written. It is not written if edit returns false.
	edit func(*metav1.VolumeBackup) bool
}

func (b *bucket) get(ref *metav1.BackupRef) (image, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	i, ok := b.contents[backups.RefOf(ref)]
	return i, ok
}

func (b *bucket) setEdit(f func(*metav1.VolumeBackup) bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.edit = f
}

// work is the worker of a site.
func (s *site) work(ctx context.Context, a *metav1.Assignment) (*metav1.WorkResult, *metav1.WorkFailure) {
	spec := a.GetSpec()
	if spec.GetBackup() != nil || spec.GetPrune() != nil || spec.GetPutDocument() != nil || spec.GetOpen().GetWrite() {
		s.uploads.Add(1)
	}
	switch {
	case spec.GetScan() != nil:
		s.scans.Add(1)
	case spec.GetBackup() != nil && a.GetStep() == metav1.WorkStep_WORK_STEP_FINISH:
		a = proto.CloneOf(a)
		if !s.upload(a.GetSpec().GetBackup()) {
			return &metav1.WorkResult{Backups: []*metav1.VolumeBackup{spec.GetBackup().GetBackup()}}, nil
		}
	case spec.GetRestore() != nil && a.GetStep() == metav1.WorkStep_WORK_STEP_SLICE:
		if failure := s.download(ctx, spec.GetRestore()); failure != nil {
			return nil, failure
		}
	}
	return s.bucket.Do(ctx, a)
}

// upload stores the content of a backup, and reports whether its manifest is to be written.
func (s *site) upload(w *metav1.BackupWork) bool {
	b := s.bucket
	m := w.GetBackup()
	now := image{int64(m.GetSize()), s.read(w.GetSnapshot())}
	if parent, ok := b.get(m.GetParent()); ok && parent.equal(now) {
		since, _ := b.since.LoadOrStore(backups.RefOf(m.GetParent()), m.GetParent())
		m.UnchangedSince, _ = since.(*metav1.BackupRef)
		b.since.Store(backups.RefOf(m.GetRef()), since)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.contents[backups.RefOf(m.GetRef())] = now
	return b.edit == nil || b.edit(m)
}

// read returns the data within the size of a snapshot.
func (s *site) read(v *metav1.VolumeVersion) content {
	if v == nil {
		return content{}
	}
	data := s.data.read(layout.VolumeID(v.GetVolume()), v.GetVersion())
	for index := range data {
		if uint64(index)*chunk >= v.GetSize() {
			delete(data, index)
		}
	}
	return data
}

// download does a RestoreWork. Like a real worker it trusts what that says about the snapshots, and writes nothing else.
func (s *site) download(ctx context.Context, w *metav1.RestoreWork) *metav1.WorkFailure {
	s.stalledMu.Lock()
	s.stalled = append(s.stalled, w)
	s.stalledMu.Unlock()
	want, ok := s.bucket.get(w.GetBackup())
	current, base := s.read(w.GetCurrent()), s.read(w.GetBase())
	if !ok || current == nil || base == nil || uint64(want.size) != w.GetVolume().GetSize() {
		return &metav1.WorkFailure{Kind: metav1.FailureKind_FAILURE_KIND_GONE, Text: "the backup or a snapshot is gone, or the size is wrong"}
	}
	old, incremental := s.bucket.get(w.GetBaseBackup())
	for i := range uint32(want.size / chunk) {
		if incremental && old.data[i] == want.data[i] && base[i] == current[i] || !incremental && current[i] == want.data[i] {
			continue
		}
		if hook := s.hook.Load(); hook != nil {
			if failure := (*hook)(ctx, w); failure != nil {
				return failure
			}
		}
		if err := s.put(w, i, want.data[i]); err != nil {
			return &metav1.WorkFailure{Kind: metav1.FailureKind_FAILURE_KIND_TEMPORARY, Text: err.Error()}
		}
		s.written.Add(1)
	}
	return nil
}

// put writes a chunk with the grant of a RestoreWork.
func (s *site) put(w *metav1.RestoreWork, index uint32, data string) error {
	m := &layout.Map{}
	for _, r := range w.GetVolume().GetRanges() {
		next := layout.Range{First: r.GetFirst(), Chunks: r.GetChunks()}
		for _, c := range r.GetCopysets() {
			next.Copysets = append(next.Copysets, layout.CopysetID(c))
		}
		m.Ranges = append(m.Ranges, next)
	}
	c, _ := m.Copyset(index)
	g := w.GetGrant()
	grant := snapshots.Grant{Initiator: layout.InitiatorID(g.GetInitiator()), Epoch: layout.Epoch(g.GetEpoch()), Access: layout.AccessGeneration(g.GetAccessGeneration())}
	return s.data.put(c, layout.VolumeID(w.GetVolume().GetVolume()), grant, index, data)
}
