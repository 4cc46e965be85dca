package metaserver

import (
	"cmp"
	"context"
	"errors"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/backups"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/election"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdmembers"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/fills"
	"github.com/ashlar-storage/ashlar/metaserver/internal/inventory"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/maintenance"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metabackup"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metarpc"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/notify"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/recovery"
	"github.com/ashlar-storage/ashlar/metaserver/internal/restores"
	"github.com/ashlar-storage/ashlar/metaserver/internal/salvage"
	"github.com/ashlar-storage/ashlar/metaserver/internal/sealkey"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/metaserver/internal/upgrade"
	"github.com/ashlar-storage/ashlar/storage/chunkclient"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// directoryEvery is the maximum interval between updates of the router's directory.
const directoryEvery = time.Second

// majorityPoll is how often a new term checks whether chunkservers have sent heartbeats.
const majorityPoll = 20 * time.Millisecond

// term holds the parts of one term of the active metaserver.
type term struct {
	s        *Server
	election *election.Term
	history  *metabackup.History
	topology *topology.Topology
	catalog  *catalog.Catalog
	sealKeys *sealkey.Keys
	// credentials holds the machines and users.
	credentials       *auth.Credentials
	inventory         *inventory.Inventory
	maintenance       *maintenance.Controller
	upgrades          *upgrade.Controller
	etcdMembers       *etcdmembers.Controller
	exports           *metarpc.Exports
	events            *events.Log
	jobs              *jobs.Engine
	metadataPublisher *recovery.Publisher
	clusterRecoverer  *recovery.Recoverer
	notifier          *notify.Notifier
	// volumeBackups holds the backups of volumes, as opposed to those of the metadata.
	volumeBackups  *backups.Backups
	volumeRestores *restores.Manager
	fills          *fills.Manager
	// router is nil when the process passed its own Raiser.
	router   *termRouter
	replicas *snapshots.Replicas
	counter  *snapshots.SpaceCounter
	reach    topology.Reachability
	kick     chan struct{}
}

// changed wakes the workers that watch the metadata. It does not block.
func (t *term) changed() {
	t.exports.Changed()
	wait.Signal(t.kick)
}

// open loads the metadata.
func (t *term) open(ctx context.Context, store *metastore.Store) error {
	var err error
	t.exports = metarpc.NewExports(t.s.log)
	t.events = events.New(store, t.s.log)
	o := t.s.topologyOptions(store, t.changed)
	if o.Cluster, err = readCluster(t.s.cfg.clusterFile()); err != nil {
		return &blocker{text: err.Error()}
	}
	if interrupted, err := metabackup.RestoreInterrupted(ctx, store); err != nil || interrupted {
		return cmp.Or(err, error(&blocker{empty: true, text: "a metadata restore was interrupted: run it again with ashlar recover --metadata-file FILE"}))
	}
	if t.history, err = metabackup.OpenHistory(ctx, store, t.s.o.Identity.Now); errors.As(err, new(*metabackup.SplitBrainError)) {
		return &blocker{text: err.Error()}
	}
	if err != nil {
		return err
	}
	o.Revision, o.RestoredBelow = t.history.Revision(), t.history.RestoredBelow()
	if t.topology, err = topology.Open(ctx, o); err != nil {
		return cmp.Or(t.s.adopt(ctx, store, err), err)
	}
	t.history.SetCluster(t.topology.Cluster())
	if err := t.checkEtcd(ctx); err != nil {
		return err
	}
	if err := t.openSealKeys(ctx, store); err != nil {
		return err
	}
	sealer := t.sealKeys.Sealer
	if err := t.openCredentials(ctx, store, sealer); err != nil {
		return err
	}
	t.replicas = snapshots.NewReplicas(t.s.o.Identity, t.topology.Readers)
	t.counter = snapshots.NewSpaceCounter(t.replicas)
	raiser := t.s.o.Raiser
	var replicas catalog.Replicas
	var descriptions catalog.Descriptions
	if raiser == nil {
		cluster := t.topology.Cluster()
		router := chunkclient.NewRouter(chunkclient.Options{Cluster: cluster[:], Identity: t.s.o.Identity, Patient: true})
		t.router = &termRouter{router, t.election}
		raiser = copysetClient{t.router}
		replicas = t.replicas
		descriptions = descriptionClient{t.router, t.s.o.DropDescriptions}
	}
	var reserver catalog.Reserver
	if store.Level() >= level.ReservedSpace {
		reserver = t.topology
	}
	t.catalog, err = catalog.Open(ctx, catalog.Options{
		Raiser: salvage.Raiser{Raiser: raiser, Salvages: t.topology.Salvages}, Salvaging: t.topology.Salvages.Has,
		Store: store, Log: t.s.log, Space: t.topology, Sealer: sealer, Changed: t.changed, LeastEpoch: t.history.LeastEpoch(),
		TrashKeep: t.s.cfg.TrashKeep, Copysets: copysetClient{t.router}, Revision: t.history.Revision(), Replicas: replicas, Counter: t.counter,
		Seed: uint64(t.history.Revision()), Fences: t.fences(),
		Publish: func(ctx context.Context) error { return t.exports.Publish(ctx, t.topology) },
		Owners:  t.credentials.Users.Owners, Unreported: t.topology.Unreported,
		Descriptions: descriptions, Topology: t.topology, RestoredBelow: t.history.RestoredBelow(),
		Now: t.s.o.Identity.Now, ClockInDoubt: t.clockInDoubt, Reserver: reserver,
	})
	if err == nil && !t.s.cfg.AcceptLostSecrets && !t.credentials.HasClusterKey() && t.catalog.Targets.SecretsLost() {
		return &blocker{text: "the stored CHAP secrets were encrypted with another key: give this metaserver the seal-key-file of the others, or the newest " +
			"recovery key file. If that key is lost, set accept-lost-secrets: true, and see ashlar cluster rotate-seal-key --status"}
	}
	if err != nil {
		return err
	}
	t.topology.SetProvisioned(t.catalog.ProvisionedByCopyset)
	if err := t.openNotifier(ctx, store, sealer); err != nil {
		return err
	}
	if err := t.openMachines(ctx, store); err != nil {
		return err
	}
	if err := t.startSealKeys(ctx); err != nil {
		return err
	}
	if err := t.openJobs(ctx, store, sealer); err != nil {
		return err
	}
	if err := t.recoverAfterRestore(ctx); err != nil {
		return err
	}
	t.fills = fills.Open(fills.Options{
		Catalog: t.catalog, Jobs: t.jobs, Identity: t.s.o.Identity, Sealer: sealer, Level: store.Level(), Term: t.history.Number(),
		Record: t.events.Record, Log: t.s.log,
	})
	return nil
}

// begin starts the time that daemons have to contact the new term. They could not while it was loading, which takes
// long on a slow etcd or after a restore.
func (t *term) begin() {
	t.topology.Begin()
	t.inventory.Begin()
	t.credentials.Followers.Begin()
}

// openMachines loads the state of the machines, and the planned work on them.
func (t *term) openMachines(ctx context.Context, store *metastore.Store) (err error) {
	t.inventory, err = inventory.Open(ctx, inventory.Options{
		Store: store, Log: t.s.log, Credentials: t.credentials, Candidates: t.s.election.Candidates, Gateways: t.topology.Gateways.States,
		Serves: t.catalog.Targets.Serves, CandidatesChanged: t.exports.Changed, Now: t.s.o.Identity.Now,
	})
	if err != nil {
		return err
	}
	t.topology.Chunkservers.SetDiskAgents(t.inventory.Disks)
	t.maintenance, err = maintenance.Open(ctx, maintenance.Options{
		Store: store, Log: t.s.log, Events: t.events, Topology: t.topology, Credentials: t.credentials, Inventory: t.inventory,
		Candidates: t.s.election.Candidates, Local: func() string { return t.s.o.Identity.Machine().ID }, Restored: t.history.RecoveryCause() != "",
		Now: t.s.o.Identity.Now,
	})
	if err != nil {
		return err
	}
	t.upgrades, err = upgrade.Open(ctx, upgrade.Options{
		Store: store, Log: t.s.log, Events: t.events, Zones: t.maintenance, Orders: t.inventory, Restored: t.history.RecoveryCause() != "",
	})
	return err
}

// recoverAfterRestore raises all ids and fencing numbers if the metadata is older than the cluster.
func (t *term) recoverAfterRestore(ctx context.Context) error {
	why := t.history.RecoveryCause()
	if why == "" {
		return nil
	}
	t.s.log.Warn("the metadata in etcd is older than the cluster: raising ids and fencing numbers", zap.String("why", why))
	t.events.Record(events.Event{Kind: events.Restore, Action: "restored", Severity: events.Warning, Text: "The metadata is older than the cluster: " + why + "."})
	if err := t.topology.RecoverAfterRestore(ctx, t.history.Above()); err != nil {
		return err
	}
	if t.router != nil {
		t.router.SetDirectory(t.directory()) // the catalog asks the copysets for the volumes' access generations
	}
	if err := t.catalog.RecoverAfterRestore(ctx, t.history.Above()); err != nil {
		return err
	}
	if err := t.endJobsAfterRestore(ctx); err != nil {
		return err
	}
	return t.history.FinishRecovery(ctx)
}

func (t *term) close() {
	if t.router != nil {
		t.router.Close()
	}
	if t.replicas != nil {
		t.replicas.Close()
	}
}

// volumeWork runs the workers that delete or replace data, until ctx is done. They start only after a majority of the
// chunkservers has reported, because only heartbeats reveal an etcd that was restored with its own tools.
func (t *term) volumeWork(ctx context.Context) error {
	if err := t.awaitMajority(ctx); err != nil {
		return err
	}
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return t.catalog.Trash.Run(ctx) })
	g.Go(func() error { return t.catalog.Snapshots.Run(ctx) })
	g.Go(func() error { return t.catalog.Clones.Run(ctx, t.replicas) })
	g.Go(func() error { return t.catalog.Clones.Losses.Run(ctx, t.replicas) })
	g.Go(func() error { return t.runMoves(ctx) })
	g.Go(func() error { return t.catalog.Reconciler.Run(ctx) })
	g.Go(func() error { return t.catalog.Discovery.Run(ctx) })
	g.Go(func() error { return t.catalog.Describer.Run(ctx) })
	g.Go(func() error { return t.salvager().Run(ctx) })
	g.Go(func() error { return t.endLostReservations(ctx) })
	return g.Wait()
}

// awaitMajority waits until a majority of the chunkservers has reported.
func (t *term) awaitMajority(ctx context.Context) error {
	return wait.Until(ctx, majorityPoll, func() (bool, error) { return t.topology.MajorityReported(), nil })
}

// presence returns the prober for chunkservers whose heartbeats are overdue.
func (t *term) presence() *topology.PresenceProber {
	return &topology.PresenceProber{
		Identity: t.s.o.Identity, Cluster: t.topology.Cluster(), Address: t.s.cfg.advertised(), Overdue: t.topology.Chunkservers.Overdue,
		Responded: func(id layout.ChunkserverID, list []string) { t.topology.Responded(id, clusterview.Metaservers(list)) },
	}
}

// updateDirectory updates the router's directory until ctx is done. It then closes the router, because requests to slow
// copysets that have outlasted their deadlines would delay the end of the term.
func (t *term) updateDirectory(ctx context.Context) error {
	if t.router == nil {
		<-ctx.Done()
		return ctx.Err()
	}
	defer t.router.Close()
	step := func(context.Context) error {
		t.router.SetDirectory(t.directory())
		return nil
	}
	return metastore.Loop{Every: directoryEvery, Wake: t.kick, StepFirst: true, Step: step}.Run(ctx)
}

// directory returns the members of all copysets and the addresses of chunkservers.
func (t *term) directory() chunkclient.Directory {
	d := chunkclient.Directory{Members: map[layout.CopysetID][]layout.ChunkserverID{}, Addresses: t.topology.Chunkservers.Addresses()}
	d.Lost = t.topology.Salvages.Lost()
	for _, c := range t.topology.Copysets.Members() {
		for _, p := range c.Peers {
			if p.Role == placement.Voter {
				d.Members[c.ID] = append(d.Members[c.ID], p.Chunkserver)
			}
		}
	}
	return d
}
