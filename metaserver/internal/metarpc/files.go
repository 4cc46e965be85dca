package metarpc

import (
	"context"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// filesWait is how long CollectFiles waits. It is less than a client allows for one attempt.
const filesWait = 2 * time.Second

// CollectFiles implements metav1.AdminServer.
func (a *adminServer) CollectFiles(ctx context.Context, r *metav1.CollectFilesRequest) (*metav1.CollectFilesReply, error) {
	t := termOf(ctx)
	if err := a.readers.note(auditedReader{caller: metastore.CallerOf(ctx)}, func() error { return t.Audit.Note(ctx) }); err != nil {
		return nil, err
	}
	if r.GetMachine() == "" {
		return &metav1.CollectFilesReply{}, nil
	}
	m := t.Credentials.Find(r.GetMachine())
	if m == nil {
		return nil, apierr.New(apierr.NotFound, "there is no machine %q: see ashlar machine list", r.GetMachine())
	}
	ctx, cancel := context.WithTimeout(ctx, filesWait)
	defer cancel()
	files, err := t.Inventory.Collect(ctx, m, r.GetId(), r.GetDaemon())
	if err != nil {
		return nil, err
	}
	return &metav1.CollectFilesReply{Pending: files == nil, Files: files}, nil
}

// SendFiles implements metav1.TrustServer.
func (ts *trustServer) SendFiles(ctx context.Context, r *metav1.SendFilesRequest) (*metav1.SendFilesReply, error) {
	return &metav1.SendFilesReply{}, termOf(ctx).Inventory.Deliver(trust.CallerOf(ctx).ID, r)
}
