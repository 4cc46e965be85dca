package metaserver

import (
	"cmp"
	"context"

	"golang.org/x/sync/errgroup"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/monitor"
	"github.com/ashlar-storage/ashlar/metaserver/internal/notify"
	"github.com/ashlar-storage/ashlar/metaserver/internal/seal"
)

// openNotifier loads the notification channels.
func (t *term) openNotifier(ctx context.Context, store *metastore.Store, sealer *seal.Sealer) (err error) {
	t.notifier, err = notify.Open(ctx, notify.Options{
		Store: store, Log: t.s.log, Sealer: sealer, Hold: cmp.Or(t.s.cfg.NotifyAfter, defaultNotifyAfter),
		Cluster: notify.Cluster{Name: t.s.cfg.Cluster, ID: t.topology.Cluster().String()},
	})
	return err
}

// watch records events and sends notifications until ctx is done. valid reports whether the term is certain not to have
// ended.
func (t *term) watch(ctx context.Context, store *metastore.Store, valid func() bool) error {
	heard, every := t.topology.LastHeard()
	m := monitor.New(monitor.Options{
		LastHeard: heard, LastHeardEvery: every,
		Store: store, Events: t.events, Notify: t.notifier.Update, Name: t.s.cfg.name(), Machine: t.s.o.Identity.Holder().Name,
		Settle: t.s.cfg.DownAfter + cmp.Or(t.s.cfg.NotifyAfter, defaultNotifyAfter),
		Observe: func(ctx context.Context) monitor.Observation {
			status, tasks := t.s.rpc.StatusAndTasks(ctx)
			return monitor.Observation{Status: status, Tasks: tasks, Machines: t.inventory.Machines(), Reports: t.inventory.Reports(), Scrubs: t.s.rpc.Scrubs()}
		},
	})
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return t.events.Run(ctx) })
	g.Go(func() error { return t.notifier.Run(ctx, valid) })
	g.Go(func() error { return m.Run(ctx) })
	return g.Wait()
}
