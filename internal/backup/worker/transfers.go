package worker

import (
	"context"

	"google.golang.org/grpc"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/worker/transfer"
)

// serveTransfers adds the service for exports and imports, and returns the server of the worker's port.
func (w *Worker) serveTransfers(v volumes) *grpc.Server {
	s := transfer.New(transfer.Options{
		Identity: w.o.Identity, Snapshot: v.snapshot, Destination: v.destination,
		Resolve: func(ctx context.Context, q *metav1.ResolveTransferRequest) (*metav1.ResolveTransferReply, error) {
			return w.node.ResolveTransfer(ctx, q)
		},
	})
	w.transfers = s.Active
	w.listening.Add(1)
	server := s.GRPC()
	w.services = append(w.services, func(ctx context.Context) { w.serve(ctx, server) })
	return server
}
