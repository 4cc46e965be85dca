package reservedspace

import (
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/diskspace"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

const (
	// settleTime lets the leaders use up the shares that they got before the disk owed more. They get new ones five times a second.
	settleTime = 500 * time.Millisecond
	// storeEvery is how often the stored amount follows what is owed.
	storeEvery = 10 * time.Second
)

// followOrders stores new lists and answers checks until ctx is done.
func (l *Ledger) followOrders(ctx context.Context) {
	failing := false
	var refreshed time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-l.ordered:
		}
		l.mu.RLock()
		order, report := l.mu.order, l.mu.report
		l.mu.RUnlock()
		var err error
		switch {
		case order.Sum != report.Sum || failing || order.Check > report.Checked:
			err = l.carryOut(ctx, order)
		case time.Since(refreshed) >= storeEvery:
			refreshed = time.Now()
			err = l.store(order)
		}
		if err != nil && !failing && ctx.Err() == nil {
			l.cfg.Logger.Warn("cannot store the list of reserved volumes", zap.Error(err))
		}
		failing = err != nil
	}
}

// carryOut enforces and stores an order's list, and answers its check.
func (l *Ledger) carryOut(ctx context.Context, o Order) error {
	l.setSizes(o.Sizes)
	l.cfg.Changed()
	err := l.store(o)
	if o.Check > l.Report().Checked && wait.Sleep(ctx, settleTime) == nil {
		l.answer(o)
	}
	return err
}

// answer measures what the disk lacks, unless that needs a count first. It confirms the space only once the list is stored.
func (l *Ledger) answer(o Order) {
	missing := l.shortfall(l.OwedAtMost())
	if missing > 0 {
		owed, exact := l.owed()
		missing = l.shortfall(owed)
		if !exact && (missing > 0 || l.anyUncounted()) {
			return
		}
	}
	if missing == 0 && l.Report().Sum != o.Sum {
		return
	}
	l.mu.Lock()
	l.mu.report.Checked, l.mu.report.Missing = o.Check, missing
	l.mu.Unlock()
	l.cfg.Answered()
}

// store writes the list of an order with the amount that is owed now, unless the file has both.
func (l *Ledger) store(o Order) error {
	if err := l.file.replace(list{sum: o.Sum, owed: l.Owed(), shared: o.Shared, sizes: o.Sizes}); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.report.Sum = o.Sum
	return nil
}

func (l *Ledger) shortfall(owed int64) int64 {
	s := diskspace.Sample{Usage: l.cfg.Store.Usage(), Owed: owed}
	return s.Shortfall(l.cfg.Margin)
}

func (l *Ledger) anyUncounted() bool {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return len(l.mu.uncounted) > 0
}
