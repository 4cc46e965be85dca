package worker

import (
	"context"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/repository"
)

// openPast opens a repository as it was just before the time of w.
func openPast(ctx context.Context, w *metav1.AsOfWork, metered *meteredBucket, o repository.Options) (*repository.Repository, error) {
	past, err := repository.NewPast(ctx, metered.Bucket, time.UnixMilli(w.GetUnixMs()))
	if err != nil {
		return nil, err
	}
	metered.Bucket = past.Bucket
	past.Bucket = metered
	return repository.Open(ctx, past, o)
}

// asOf carries out work on a repository from openPast.
func (s *step) asOf(ctx context.Context, w *metav1.AsOfWork) (*metav1.WorkResult, error) {
	switch work := w.GetWork().(type) {
	case *metav1.AsOfWork_Scan:
		out, err := s.scan(ctx, work.Scan)
		if err == nil {
			out.Notes = s.repo.Notes()
		}
		return out, err
	case *metav1.AsOfWork_GetDocument:
		return s.documents(ctx, work.GetDocument)
	case *metav1.AsOfWork_Restore:
		return s.restore(ctx, work.Restore)
	case *metav1.AsOfWork_Check:
		return &metav1.WorkResult{}, s.repo.CheckObjects(ctx, refOf(work.Check))
	case *metav1.AsOfWork_Deletions:
		times, err := s.repo.Deletions(ctx, work.Deletions.GetCluster())
		out := &metav1.WorkResult{Notes: s.repo.Notes()}
		for _, t := range times {
			out.DeletedUnixMs = append(out.DeletedUnixMs, t.UnixMilli())
		}
		return out, err
	}
	return nil, errUnknownWork
}
