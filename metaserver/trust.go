package metaserver

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"net"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/seal"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// openCredentials loads the machines and users, and synchronizes them with this machine's trust state.
func (t *term) openCredentials(ctx context.Context, store *metastore.Store, sealer *seal.Sealer) (err error) {
	id, cluster := t.s.o.Identity, t.topology.Cluster()
	t.credentials, err = auth.Open(ctx, auth.Options{
		Store: store, Log: t.s.log, Sealer: sealer, Level: store.Level(), Cluster: cluster, Changed: t.trusted, CertificateEnd: id.Expires,
		Needed: t.etcdMembers.Has, Release: t.topology.Release, Now: id.Now, Local: func() string { return id.Machine().ID },
		NeededKnown: t.etcdMembers.Known, HasMajorities: t.topology.HasMajorities,
		HasEtcd: func(machine string) bool { return len(t.s.etcd.On(machine)) > 0 },
	})
	if err != nil {
		return err
	}
	kept := id.State()
	ours := bytes.Equal(kept.GetClusterId(), cluster[:])
	onDisk := &auth.State{}
	if ours {
		onDisk = clusterview.TrustState(kept)
	}
	if err := t.credentials.Start(ctx, onDisk, t.history.RecoveryCause() != ""); err != nil {
		return err
	}
	if t.reclaims() {
		return t.reclaim(ctx)
	}
	s := t.credentials.State()
	t.trusted(s)
	switch {
	case s.HasRemoved(id.Holder().ID):
		return &blocker{text: trust.ErrRemoved.Error()}
	case s.Access != auth.AccessClosed && !ours, ours && id.Certified():
		return nil
	case id.Dir() == "":
		return &blocker{text: "the cluster is closed, but identity-dir is not set: set it to a directory for this machine's certificate"}
	case !ours && len(kept.GetClusterId()) > 0:
		return &blocker{text: id.Dir() + " has the certificate of another cluster: set another identity-dir and restart the metaserver"}
	}
	if err = t.certify(ctx); err != nil && !metastore.Final(err) {
		return &blocker{text: fmt.Sprintf("this machine has no certificate and cannot sign one (%v). Join it (ashlar machine join). "+
			"If no metaserver has the seal key or a certificate, set accept-lost-secrets: true; then all other machines have to join again", err)}
	}
	return err
}

// certify signs a certificate for this machine. A metaserver with access to etcd and the seal key controls the
// certificate authority anyway, so this is how root regains access after all certificates are lost.
func (t *term) certify(ctx context.Context) error {
	id := t.s.o.Identity
	name := "metaserver-" + trust.NewID()[:6]
	held := id.Holder()
	if held.Name != "" && (t.credentials.Find(held.ID) != nil || t.credentials.Find(held.Name) == nil) {
		name = held.Name
	}
	from, _, _ := net.SplitHostPort(t.s.cfg.advertised())
	if all := t.credentials.Machines(); len(all) == 1 && all[0].Name == t.s.cfg.Name && all[0].From == from {
		name = all[0].Name // a setup was interrupted before it saved the cluster's first certificate
	}
	r, err := trust.NewRequest(name)
	if err = cmp.Or(err, trust.Writable(id.Dir())); err != nil {
		return err
	}
	if t.s.cfg.AcceptLostSecrets {
		if err := t.credentials.Rotation.Restart(ctx); err != nil {
			return err
		}
	}
	ctx = metastore.WithEntry(ctx, &metastore.Entry{TimeUnixMs: r.GetTimeUnixMs(), Caller: "machine " + r.GetName(), Address: from, Call: "Init", Request: "{}"})
	q := &auth.CertificateRequest{Name: r.GetName(), CSR: r.GetRequest(), Time: t.s.o.Identity.Now(), From: from}
	signed, err := t.credentials.Recertify(ctx, q, held.ID)
	if err != nil {
		return err
	}
	t.s.log.Warn("this machine had no valid certificate with the metaserver role and has signed one", zap.String("machine", name))
	return cmp.Or(r.Save(id.Dir(), clusterview.Joined(t.topology.Cluster(), t.credentials.State(), signed)), id.Reload())
}

// expireEvery is the interval between scans for expired audit entries.
const expireEvery = time.Hour

// expireAudit deletes expired audit entries until ctx is done. It deletes none while the clock is unconfirmed.
func (t *term) expireAudit(ctx context.Context, audit *metastore.Audit) error {
	step := func(ctx context.Context) error {
		if !t.credentials.Followers.ClockConfirmed() {
			return nil
		}
		return audit.Expire(ctx, t.s.o.Identity.Now())
	}
	return metastore.Loop{
		Every: expireEvery, Step: step,
		Log: t.s.log, Failure: "cannot delete expired audit log entries",
	}.Run(ctx)
}

// trusted applies a committed State to this machine's identity.
func (t *term) trusted(s *auth.State) {
	if err := t.s.o.Identity.Learn(clusterview.MachineTrust(t.topology.Cluster(), s, trust.Roles)); err != nil {
		t.s.log.Warn("cannot save the cluster's trust state to disk", zap.Error(err))
	}
}
