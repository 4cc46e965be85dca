package worker

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/fill"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

const (
	// fillsPause is the least time between two reports of fills that bring no new list.
	fillsPause = 100 * time.Millisecond
	// noFillsPause is the time after which a metaserver that knows no fills is asked again. It may have been upgraded.
	noFillsPause = 5 * time.Second
)

var errNews = errors.New("a pass has news")

// fillSet is the part of *fill.Set that the reports need.
type fillSet interface {
	Update([]*metav1.FillSpec)
	Progress() []*metav1.FillProgress
	News() <-chan struct{}
}

// runFills adds the service that follows the fills of the cluster.
func (w *Worker) runFills(o *fillOpener) *fill.Set {
	set := fill.New(fill.Options{Log: w.o.Log, Open: o.open, Admit: o.executor.down.admit, Text: fillText, Refresh: w.fillReports.await})
	w.services = append(w.services, func(ctx context.Context) {
		defer set.Close()
		w.listening.Wait()
		w.fillLoop(ctx, set, o.executor.pool.DropIndexes)
	})
	return set
}

// fillLoop exchanges progress for fills until ctx is done. It calls idle when the last fill has ended. While no metaserver responds,
// the fills stay as they are. reportLoop logs that.
func (w *Worker) fillLoop(ctx context.Context, set fillSet, idle func()) {
	for known := uint64(0); ctx.Err() == nil; {
		began := time.Now()
		pause := fillsPause
		number := w.fillReports.begin()
		reply, err := w.reportFills(ctx, set, known)
		switch {
		case errors.Is(err, errNews):
		case status.Code(err) == codes.Unimplemented:
			pause = noFillsPause
		case err != nil:
			w.o.Log.Debug("cannot report the fills", zap.Error(err))
			known, pause = 0, reportEvery
		case known == 0 || reply.GetVersion() != known:
			set.Update(reply.GetFills())
			if len(reply.GetFills()) == 0 {
				idle()
			}
			if known = reply.GetVersion(); known != 0 {
				pause = 0
			}
		}
		if err == nil {
			w.fillReports.answered(number)
		}
		_ = wait.Sleep(ctx, pause-time.Since(began)) // the loop checks ctx
	}
}

// reportFills makes one call. It returns errNews if it has given that up, in order to report something at once.
func (w *Worker) reportFills(ctx context.Context, set fillSet, known uint64) (*metav1.ReportFillsReply, error) {
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	wait.Ready(set.News())
	watcher.Go(func() {
		select {
		case <-set.News():
			cancel(errNews)
		case <-time.After(callMax):
			cancel(context.DeadlineExceeded)
		case <-ctx.Done():
		}
	})
	reply, err := w.node.ReportFills(ctx, &metav1.ReportFillsRequest{Worker: w.identity(), Known: known, Passes: set.Progress()})
	if err != nil && ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	return reply, err
}

// reportCounter numbers the reports of fills, so that others can wait for the reply to a new one.
type reportCounter struct{ begun, replied atomic.Uint64 }

func (c *reportCounter) begin() uint64 { return c.begun.Add(1) }

// answered notes that the reply to a report has been applied.
func (c *reportCounter) answered(number uint64) { c.replied.Store(number) }

// await waits until a report that begins after the call has been answered.
func (c *reportCounter) await(ctx context.Context) error {
	before := c.begun.Load()
	return wait.Until(ctx, fillsPause, func() (bool, error) { return c.replied.Load() > before, nil })
}
