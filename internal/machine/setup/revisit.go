package setup

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/disks"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// contactWait is how long a machine waits for its cluster while other machines may not have their new addresses yet.
const contactWait = 20 * time.Second

// revisit handles a machine that has its machine.yaml.
func (r *run) revisit(ctx context.Context) error {
	cfg := r.current
	if state, err := machine.Status(cfg); err == nil && state.Removed {
		return errRemoved
	}
	if err := r.checkSame(ctx); err != nil {
		return err
	}
	next, err := r.planMove(ctx)
	if err != nil {
		return err
	}
	if err := r.confirmMove(ctx, next); err != nil {
		return err
	}
	moved, err := r.move(ctx, next)
	switch {
	case err != nil:
		return err
	case r.journal != nil:
		r.Note("Continuing the unfinished setup: %s", r.journal.Command)
		return r.unfinished(r.finish(ctx, next))
	case moved:
		return r.finishMove(ctx, next)
	}
	result := r.newResult(cfg, Unchanged)
	if warning := AddressWarning(ctx, cfg); warning != "" {
		result.Next = append(result.Next, warning)
	} else if running(cfg) {
		addRedundancy(ctx, cfg, result)
	}
	return r.Print(result)
}

// checkSame returns an error if the options contradict what cannot be changed.
func (r *run) checkSame(ctx context.Context) error {
	cfg := r.current
	again := `run "ashlar setup --reset" and set it up again`
	if r.journal == nil || r.journal.Join {
		again = "remove it from its cluster (ashlar machine remove " + cfg.Name + ") and join it again"
	}
	given := new(*cfg)
	if err := r.Etcd.configure(given); err != nil {
		return err
	}
	switch {
	case r.Name != "" && r.Name != cfg.Name:
		return fmt.Errorf("this machine is already set up as %s: to rename it, %s", cfg.Name, again)
	case r.Zone != "" && r.Zone != cfg.Zone:
		return fmt.Errorf("this machine is already set up in the zone %s: to move it, change zone in %s, which the service applies by itself",
			cfg.Zone, machine.DefaultFile)
	case !slices.Equal(etcdOf(given).flags(), etcdOf(cfg).flags()):
		return fmt.Errorf("this machine is already set up with other settings for etcd: leave them out, or edit %s", machine.DefaultFile)
	}
	planned, err := disks.ThisHost().Check(ctx, disks.Request{
		Paths: r.Disks, Format: r.Format, Erase: r.Erase, Encrypt: r.Encrypt, Pool: r.Pool, Existing: cfg.Disks,
		Cluster: identity(cfg).State().GetClusterId(), Systemd: r.service.Systemd,
	})
	if err != nil {
		return err
	}
	for _, d := range planned.Disks {
		if !d.Known {
			add := "ashlar disk add " + quote(d.Path)
			if d.Format {
				add += " --format"
			}
			if d.Format && d.Encrypted {
				add += " --encrypt"
			}
			return fmt.Errorf(`this machine is already set up, without %s: add that disk with "%s"`, d.Path, add)
		}
	}
	return nil
}

// planMove returns the configuration with the addresses of the options, and checks those that are new.
func (r *run) planMove(ctx context.Context) (*machine.Config, error) {
	next := new(*r.current)
	address := r.current.Address
	if r.Address != "" {
		ip, err := parseIP("--address", r.Address)
		if err != nil {
			return nil, err
		}
		address = ip.String()
	}
	if flag := r.gatewayFlag(); flag != "" && !next.Has(trust.Gateway) {
		return nil, fmt.Errorf("this machine has no gateway: leave out %s", flag)
	}
	setAnnounce(next, r.Announce)
	if err := cmp.Or(setAddresses(next, address, r.Portals), next.Validate()); err != nil {
		return nil, err
	}
	if advertised, _ := next.Overrides[string(trust.Gateway)]["advertise"].([]string); len(advertised) > 0 && len(r.Portals) > 0 &&
		!slices.Equal(portals(next), portals(r.current)) {
		return nil, fmt.Errorf("the gateway announces %s instead of its portals: leave out --portal, and change portals and overrides.gateway.advertise in %s",
			strings.Join(advertised, ", "), machine.DefaultFile)
	}
	if err := r.checkPeers(next); err != nil || r.Force {
		return next, err
	}
	if address != r.current.Address && !isLocal(address) {
		return nil, fmt.Errorf("%s is not an address of this machine, which has %s: give it the address first, or add --force if it gets it later",
			address, listOwnAddresses())
	}
	ports := newPorts(r.current, next)
	release, err := listen(ctx, ports)
	defer release()
	if err != nil || address == r.current.Address || len(r.Peers) > 0 || !isLocal(r.current.Address) {
		return next, err
	}
	return next, r.checkNewAddress(ctx, next, clusterPorts(ports))
}

// checkNewAddress checks the connections of a machine that still has its old address too, and could keep that one.
func (r *run) checkNewAddress(ctx context.Context, next *machine.Config, ports []uint32) error {
	id := identity(next)
	metaservers := slices.Concat(r.Meta, trust.MetaserverAddresses(id.Addresses()))
	if askMembership(ctx, r.current, metaservers) != member {
		return nil // the cluster is down, perhaps because it is being renumbered
	}
	r.Note("Checking the network")
	client, err := dialFrom(next.Address, metaservers, id)
	if err != nil {
		return err
	}
	defer client.Close() //nolint:errcheck // nothing to flush
	ctx, cancel := context.WithTimeout(ctx, min(r.Timeout, contactWait))
	defer cancel()
	reply, err := client.Trust().CheckJoin(ctx, &metav1.CheckJoinRequest{Ports: ports})
	if err != nil {
		err = fmt.Errorf("the cluster does not respond to connections from %s: check the route and the firewalls", next.Address)
	} else {
		err = checkConnections(ctx, next.Address, reply)
	}
	if err != nil {
		return fmt.Errorf("%w, or add --force to change the address anyway", err)
	}
	return nil
}

// checkPeers checks --peer, and that no two machines end up with the same address.
func (r *run) checkPeers(next *machine.Config) error {
	addresses := map[string]string{}
	names := []string{}
	for _, m := range identity(next).Addresses().GetMachines() {
		if m.GetName() != next.Name {
			names = append(names, m.GetName())
			addresses[m.GetName()] = m.GetAddress()
		}
	}
	for n, peer := range r.Peers {
		name, address, ok := strings.Cut(peer, "=")
		if !ok {
			return fmt.Errorf("--peer %q: expected NAME=ADDRESS, such as m2=10.1.0.2", peer)
		}
		ip, err := parseIP("--peer", address)
		switch _, known := addresses[name]; {
		case err != nil:
			return err
		case name == next.Name && ip.String() != next.Address:
			return fmt.Errorf("--peer %s names this machine: use --address %s", peer, ip)
		case !known && name != next.Name:
			return fmt.Errorf("--peer %s: the other machines are %s", peer, cmp.Or(strings.Join(names, ", "), "unknown; use --meta HOST:PORT"))
		}
		addresses[name], r.Peers[n] = ip.String(), name+"="+ip.String()
	}
	for _, name := range names {
		if addresses[name] == next.Address && next.Address != r.current.Address {
			return fmt.Errorf("%s is the address of machine %s: if that has moved too, add --peer %[2]s=ADDRESS", next.Address, name)
		}
	}
	return nil
}

// move stores the new addresses, and reports whether there were any. machine.yaml comes last, so that a repeated
// command still finds the old portals there.
func (r *run) move(ctx context.Context, next *machine.Config) (moved bool, err error) {
	if err := ctx.Err(); err != nil {
		return false, err
	}
	peers, changed := r.Peers, next.Address != r.current.Address || !slices.Equal(portals(next), portals(r.current))
	known := identity(next).Addresses().GetMachines()
	if changed && slices.ContainsFunc(known, func(m *metav1.MachineAddresses) bool { return m.GetName() == next.Name }) {
		peers = append(slices.Clone(peers), next.Name+"="+next.Address)
	}
	if len(r.Meta) > 0 && r.Token == nil {
		moved = true
		err = trust.AddMetaservers(next.IdentityDir, r.Meta)
		if err != nil {
			return false, err
		}
	}
	for _, peer := range peers {
		name, address, _ := strings.Cut(peer, "=")
		moved = true
		err = trust.MoveMachine(next.IdentityDir, name, address)
		if err != nil {
			return false, err
		}
	}
	if !changed && announced(next) == announced(r.current) {
		return moved, nil
	}
	return true, r.step(ctx, "Writing "+machine.DefaultFile, func(context.Context) error { return next.Save(machine.DefaultFile) })
}

// finishMove waits for the daemons. The new addresses stay if they do not reach the cluster, because the old ones may
// be gone.
func (r *run) finishMove(ctx context.Context, cfg *machine.Config) error {
	result := r.newResult(cfg, Moved)
	result.Next = append(result.Next, gatewayAdvice(r.current, cfg)...)
	if old := r.current.Address; old != cfg.Address && (cfg.StandaloneEtcd || cfg.Has(trust.Metaserver) && identity(cfg).Machine().ID == "") {
		result.Next = append(result.Next, fmt.Sprintf("On the other machines, replace %s in the keys etcd and metaservers of %s, or of the daemons' own files.",
			old, machine.DefaultFile))
	}
	var err error
	switch {
	case !isLocal(cfg.Address):
		result.Next = append(result.Next, "The daemons start when the machine has the address "+cfg.Address+".")
	case running(cfg):
		err = r.step(ctx, "Waiting for the daemons", func(ctx context.Context) error { return r.awaitContact(ctx, cfg) })
	}
	if err != nil && len(r.Peers) > 0 && ctx.Err() == nil {
		result.Next = append(result.Next, "The cluster is not back yet. Run ashlar setup --address with --peer on the other machines too.")
		err = nil
	}
	if err := r.Print(result); err != nil {
		return err
	}
	if err != nil {
		return fmt.Errorf(`the address is changed, but %w; if other machines have moved too, run "ashlar setup --peer NAME=ADDRESS" for each`, r.withLog(err))
	}
	return nil
}

func (r *run) awaitContact(ctx context.Context, cfg *machine.Config) error {
	if err := awaitState(ctx, cfg, func(*machine.State) error { return nil }); err != nil {
		return err
	}
	if len(r.Peers) > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, contactWait)
		defer cancel()
	}
	return AwaitDaemons(ctx, cfg)
}

// hostAdvice says what hosts must do after a change of the portals.
func hostAdvice(before, after []string) []string {
	var gone, added []string
	for _, portal := range slices.Concat(before, after) {
		if !slices.Contains(after, portal) {
			gone = append(gone, portal)
		} else if !slices.Contains(before, portal) {
			added = append(added, portal)
		}
	}
	var lines []string
	for _, portal := range added {
		lines = append(lines, "  iscsiadm -m discovery -t sendtargets -o new -p "+portal, "  iscsiadm -m node -p "+portal+" --login")
	}
	for _, portal := range gone {
		lines = append(lines, "  iscsiadm -m node -p "+portal+" --logout", "  iscsiadm -m node -p "+portal+" -o delete")
	}
	if len(lines) == 0 {
		return nil
	}
	text := "Hosts do not follow a portal by themselves."
	if len(gone) > 0 {
		text += " They have lost their paths through " + strings.Join(gone, " and ") + "."
	}
	return slices.Concat([]string{text + " On each Linux host, run:"}, lines,
		[]string{`For Windows, ESXi or CHAP, repeat the host's "ashlar volume bind" with the same flags: it prints the commands for the current portals.`})
}
