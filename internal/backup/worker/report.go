package worker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/level"
)

const (
	// reportEvery is the interval between reports, and the time limit of the last one.
	reportEvery = time.Second
	// callMax bounds a report or a request for work, with its retries.
	callMax = 6 * time.Second
)

// reportLoop renews the claims until ctx is done, and cancels those that are lost.
func (w *Worker) reportLoop(ctx context.Context) {
	tick := time.NewTicker(reportEvery)
	defer tick.Stop()
	for last := codes.OK; ; {
		err := w.report(ctx)
		if ctx.Err() != nil {
			return
		}
		code := status.Code(err)
		switch {
		case err == nil:
			w.notReady.Store(nil)
		case errors.Is(err, level.ErrTooOld):
			w.notReady.Store(new(fmt.Errorf("the worker takes no work: %w", err)))
		default:
			w.notReady.Store(new(fmt.Errorf("cannot report to the metaserver: %s", status.Convert(err).Message())))
		}
		switch code {
		case last:
		case codes.OK:
			w.o.Log.Info("the metaserver accepts reports again")
		default:
			w.o.Log.Warn("cannot report to the metaserver: retrying, while running steps continue", zap.Error(err))
		}
		last = code
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

func (w *Worker) report(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, callMax)
	defer cancel()
	held := w.claims.held()
	q := &metav1.ReportWorkerRequest{Worker: w.identity(), Transfers: uint32(w.transfers()), WaitingMs: w.calls.waitingMs()}
	for _, c := range held {
		p := &metav1.ClaimProgress{Claim: c.id, Done: uint64(c.progress.work.Done.Load()), Transferred: c.progress.transferred.Load()}
		if trouble := c.progress.trouble.Load(); trouble != nil {
			p.Trouble = *trouble
		}
		q.Claims = append(q.Claims, p)
	}
	reply, err := w.node.ReportWorker(ctx, q)
	for _, c := range held {
		if slices.Contains(reply.GetLost(), c.id) {
			c.lose()
		}
	}
	return err
}

// reportStop gives up all claims, so that other workers need not wait for them to expire.
func (w *Worker) reportStop(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, reportEvery)
	defer cancel()
	if _, err := w.node.ReportWorker(ctx, &metav1.ReportWorkerRequest{Worker: w.identity(), Stopping: true}); err != nil {
		w.o.Log.Debug("cannot report the stop: the claims will expire", zap.Error(err))
	}
}
