package worker

import (
	"cmp"
	"context"
	"sync"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

// listenEvery is the interval between attempts to listen on an address that is not available.
const listenEvery = 5 * time.Second

// serve serves the worker's port until ctx is done. While the address is not available the worker reports none, and
// still does its jobs.
func (w *Worker) serve(ctx context.Context, server *grpc.Server) {
	defer server.Stop()
	defer context.AfterFunc(ctx, server.Stop)()
	tried := sync.OnceFunc(w.listening.Done)
	for warned := false; ; warned = true {
		l, err := network.Listen(w.cfg.Listen)
		if err == nil {
			w.o.Log.Info("serving exports and imports", zap.Stringer("address", l.Addr()))
			w.address.Store(new(cmp.Or(w.cfg.Advertise, l.Addr().String())))
			tried()
			err = server.Serve(l)
			w.address.Store(nil)
		}
		tried()
		if ctx.Err() == nil && !warned {
			w.o.Log.Warn("cannot serve exports, imports and the reads of filling volumes, but backups are not affected: free the address, or set the key listen to another one", zap.Error(err))
		}
		if wait.Sleep(ctx, listenEvery) != nil {
			return
		}
	}
}
