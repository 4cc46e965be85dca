package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/chunkserver"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/control/contexts"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// askEvery is the interval between two questions to the cluster.
const askEvery = 500 * time.Millisecond

// clusterWatch tells when a daemon can be restarted.
type clusterWatch struct {
	client *metaclient.Client
	note   func(format string, args ...any)
}

// watchCluster connects as the machine if that has the role metaserver, and otherwise with a context of root, if there is one.
func (r *run) watchCluster(cfg *machine.Config, old []*handStarted) (*clusterWatch, error) {
	w := &clusterWatch{note: r.Note}
	addresses := metaserversOf(old)
	if len(old) == 0 {
		return w, nil
	}
	if len(addresses) == 0 { // only etcd is left
		addresses = cfg.Metaservers()
	}
	id := identity(cfg)
	if holder := id.Holder(); !holder.Has(trust.Metaserver) {
		file, err := contexts.Load()
		if err != nil {
			return nil, err
		}
		if name := cmp.Or(os.Getenv(contexts.Env), file.ByAddress(addresses)); name != "" {
			token, err := file.Get(name)
			if err != nil {
				return nil, err
			}
			id = trust.User(token)
		} else if id.State().GetAccess() != metav1.Access_ACCESS_CLOSED {
			id = nil
		}
	}
	var err error
	w.client, err = metaclient.Dial(addresses, metaclient.Options{Identity: id})
	return w, err
}

func (w *clusterWatch) close() {
	if w.client != nil {
		_ = w.client.Close() // nothing to flush
	}
}

// status returns the cluster's status, or an error that says how to get it.
func (w *clusterWatch) status(ctx context.Context) (*metav1.ClusterStatusReply, error) {
	s, err := w.client.Admin().ClusterStatus(ctx, &metav1.ClusterStatusRequest{})
	switch status.Code(err) {
	case codes.OK:
		return s, nil
	case codes.Unauthenticated, codes.PermissionDenied:
		return nil, errors.New(`this machine may not read the cluster's status, which shows when a daemon can be restarted: ` +
			`get a token with "ashlar user create adopt --role viewer" on a metaserver's machine, and save it here with "ashlar context add adopt TOKEN"`)
	}
	return nil, fmt.Errorf("no metaserver responds (%s): start them, or add --force to restart the daemons without checks", status.Convert(err).Message())
}

// checkComplete returns an error if the service would never start a daemon of this machine: one that the cluster knows and that
// was not found, or any in a cluster that is too old for this release.
func (w *clusterWatch) checkComplete(ctx context.Context, found []*handStarted) error {
	s, err := w.status(ctx)
	if err != nil {
		return err
	}
	if level.Level(s.GetLevel()) < level.Oldest {
		return level.ErrTooOld
	}

	here := func(address string) bool {
		host, _, _ := net.SplitHostPort(address)
		return isLocal(host)
	}
	const remedy = "start it, name its file with --config FILE, or remove it from the cluster"
	for _, c := range s.GetChunkservers() {
		if here(c.GetAddress()) && c.GetCopysets() > 0 && !slices.ContainsFunc(found, func(d *handStarted) bool { return slices.Contains(d.clusterAddresses(), c.GetAddress()) }) {
			return fmt.Errorf("chunkserver %d at %s is not running: %s", c.GetId(), c.GetAddress(), remedy)
		}
	}
	hasGateway := slices.ContainsFunc(found, func(d *handStarted) bool { return d.role.Name == "gateway" })
	for _, g := range s.GetGateways() {
		if !hasGateway && slices.ContainsFunc(g.GetPortals(), here) {
			return fmt.Errorf("the gateway %s is not running: %s", g.GetName(), remedy)
		}
	}
	return nil
}

// awaitSafe waits until each of the daemons could be restarted, one at a time.
func (w *clusterWatch) awaitSafe(ctx context.Context, daemons ...*handStarted) error {
	var disks []uint64
	gateway := ""
	for _, d := range daemons {
		switch c := d.cfg.(type) {
		case *daemon.ChunkserverConfig:
			held, err := chunkserver.ReadDir(c.Dir)
			if err != nil {
				return fmt.Errorf("cannot read the directory of %s: %w", d, err)
			}
			disks = append(disks, uint64(held.ID))
		case *daemon.GatewayConfig:
			gateway = c.Name
		}
	}
	first, err := w.status(ctx)
	if err != nil || len(disks) == 0 && gateway == "" { // hosts need neither a metaserver nor etcd for a few seconds
		return err
	}
	commits := map[uint64]uint64{}
	return w.await(ctx, func() (string, error) {
		now, err := w.status(ctx)
		if err != nil {
			return "", err
		}
		if why := outdated(first, now); why != "" {
			return why, nil
		}
		copysets, errCopysets := w.client.Admin().ListCopysets(ctx, &metav1.ListCopysetsRequest{})
		sessions, errSessions := w.client.Admin().ListSessions(ctx, &metav1.ListSessionsRequest{})
		if err := cmp.Or(errCopysets, errSessions); err != nil {
			return "the cluster does not respond: " + status.Convert(err).Message(), nil
		}
		return cmp.Or(lagging(copysets.GetCopysets(), disks, commits), lastPath(sessions.GetSessions(), now.GetGateways(), gateway)), nil
	})
}

// await calls blocker until it returns no reason. It prints the reason if the wait takes long.
func (w *clusterWatch) await(ctx context.Context, blocker func() (why string, err error)) error {
	last := ""
	noteAt := time.Now().Add(5 * time.Second)
	for {
		why, err := blocker()
		switch {
		case ctx.Err() != nil && last != "":
			return fmt.Errorf("%s: wait or repair that, or add --force to accept that hosts may lose access for a few seconds", last)
		case err != nil || why == "":
			return err
		case time.Now().After(noteAt):
			noteAt = time.Now().Add(30 * time.Second)
			w.note("Waiting, because %s", why)
		}
		last = why
		_ = wait.Sleep(ctx, askEvery)
	}
}

// outdated names a daemon that counts as up, but has sent no heartbeat since the status first. It may have just been stopped.
func outdated(first, now *metav1.ClusterStatusReply) string {
	for _, c := range now.GetChunkservers() {
		if c.GetState() != metav1.ChunkserverState_CHUNKSERVER_STATE_DOWN && slices.ContainsFunc(first.GetChunkservers(), func(o *metav1.Chunkserver) bool {
			return o.GetId() == c.GetId() && (o.GetLastHeartbeatUnixMs() == c.GetLastHeartbeatUnixMs() || c.GetLastHeartbeatUnixMs() == 0)
		}) {
			return fmt.Sprintf("chunkserver %d sends no heartbeats", c.GetId())
		}
	}
	for _, g := range now.GetGateways() {
		if g.GetUp() && slices.ContainsFunc(first.GetGateways(), func(o *metav1.Gateway) bool {
			return o.GetId() == g.GetId() && (o.GetLastHeartbeatUnixMs() == g.GetLastHeartbeatUnixMs() || g.GetLastHeartbeatUnixMs() == 0)
		}) {
			return fmt.Sprintf("the gateway %s sends no heartbeats", g.GetName())
		}
	}
	return ""
}

// lagging describes a copyset on the given chunkservers that has a missing or lagging replica. A replica must reach the commit index
// that its copyset had when it was first seen with a leader; commits keeps those. Under load none stays level with the leader.
func lagging(copysets []*metav1.Copyset, disks []uint64, commits map[uint64]uint64) (why string) {
	for _, c := range copysets {
		if !slices.ContainsFunc(c.GetPeers(), func(p *metav1.Peer) bool { return slices.Contains(disks, p.GetChunkserver()) }) {
			continue
		}
		if !c.GetQuorum() {
			why = cmp.Or(why, fmt.Sprintf("copyset %d has no quorum", c.GetId()))
			continue
		}
		commits[c.GetId()] = cmp.Or(commits[c.GetId()], c.GetCommit())
		for _, p := range c.GetPeers() {
			switch {
			case p.GetRole() == metav1.PeerRole_PEER_ROLE_LEARNER:
			case !p.GetUp():
				why = cmp.Or(why, fmt.Sprintf("chunkserver %d is down, and has a replica of copyset %d", p.GetChunkserver(), c.GetId()))
			case p.GetMatch() < commits[c.GetId()]:
				why = cmp.Or(why, fmt.Sprintf("the replica of copyset %d on chunkserver %d is catching up", c.GetId(), p.GetChunkserver()))
			}
		}
	}
	return why
}

// lastPath describes a host that would have no path to a target without the given gateway.
func lastPath(sessions []*metav1.Session, gateways []*metav1.Gateway, name string) string {
	// A gateway reports its sessions apart from its heartbeats, so a new active metaserver may know only their number.
	if slices.ContainsFunc(gateways, func(g *metav1.Gateway) bool { return g.GetName() == name && g.GetSessions() > 0 }) &&
		!slices.ContainsFunc(sessions, func(s *metav1.Session) bool { return s.GetGateway() == name }) {
		return fmt.Sprintf("the gateway %s has not reported its sessions", name)
	}
	if all := apistate.StrandedWithout(sessions, gateways, name); len(all) > 0 {
		return fmt.Sprintf("the host %s has no second path to %s", all[0].GetInitiator(), all[0].GetTarget())
	}
	return ""
}
