package setup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/recoverykey"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/disks"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// plan is a setup that has passed its checks.
type plan struct {
	cfg   *machine.Config
	disks *disks.Plan
	// erase has the directories of chunkservers that the cluster has removed.
	erase []string
	// cluster is nil on the first machine. member is set if an interrupted setup has already joined it.
	cluster *metav1.CheckJoinReply
	member  bool
	// returned are the disks with data of the cluster, and name is the default name of the machine.
	returned returnedDisks
	name     string
	// diskKey is set if the machine creates or recovers a cluster with encrypted disks.
	diskKey recoverykey.DiskKeys
	// defaultZone means that nobody has chosen the zone.
	defaultZone bool
}

// plan completes the options, with defaults or by asking, and makes all checks. It changes nothing.
func (r *run) plan(ctx context.Context) (*plan, error) {
	p := &plan{cfg: machine.Default()}
	if old := r.previous(); old != nil {
		p.cfg = new(*old)
	} else if r.journal == nil || hasDaemonData(p.cfg) {
		if err := checkUnused(p.cfg); err != nil {
			return nil, err
		}
	}
	if err := r.checkLostCluster(ctx); err != nil {
		return nil, err
	}
	questions := r.Ask != nil && len(r.Disks) == 0 && r.previous() == nil
	if questions && r.Token == nil && r.journal == nil {
		if err := r.askToken(ctx); err != nil {
			return nil, err
		}
	}
	switch {
	case len(r.Peers) > 0 || r.Force:
		return nil, errors.New("--peer and --force are for changing the addresses of a machine that is set up: leave them out")
	case r.Token == nil && len(r.Meta) > 0:
		return nil, errors.New("--meta names an existing cluster: add --join TOKEN to join it, or leave out --meta to create a new one")
	}
	p.member = r.journal != nil && r.Token != nil && r.current == nil && r.isMember(ctx, p.cfg)
	if err := r.chooseDiskKey(ctx, p); err != nil {
		return nil, err
	}
	if err := r.recognize(ctx, p, questions); err != nil {
		return nil, err
	}
	if err := r.describeMachine(ctx, p, questions); err != nil {
		return nil, err
	}
	r.Note("Checking this machine")
	if err := r.checkMembership(ctx, p); err != nil {
		return nil, err
	}
	if err := r.takePlace(p); err != nil {
		return nil, err
	}
	r.joinHostNetworks(p)
	if err := r.planDisks(ctx, p, questions); err != nil {
		return nil, err
	}
	if err := p.cfg.Validate(); err != nil {
		return nil, err
	}
	if err := cmp.Or(checkDataDir(p.cfg.Dir), r.checkEtcd(ctx, p)); err != nil {
		return nil, err
	}
	if r.Token != nil && p.cfg.RunsEtcd() && !r.Force {
		if err := checkNotOnVolume(p.cfg.Dir, r.host.VolumeBelow(p.cfg.Dir)); err != nil {
			return nil, err
		}
	}
	return p, r.checkNetwork(ctx, p)
}

// checkNotOnVolume refuses metadata on an ashlar volume, unless device is empty. A device does not tell which cluster stores it.
func checkNotOnVolume(dir, device string) error {
	if device == "" {
		return nil
	}
	return fmt.Errorf("%s is on %s, which is an ashlar volume. If this cluster stores that volume, the failure of another machine can stop all I/O, "+
		"because the cluster then waits for itself: use a local disk. If another cluster stores it, add --force", dir, device)
}

// describeMachine sets the name, the zone and the addresses, in the configuration and in the options.
func (r *run) describeMachine(ctx context.Context, p *plan, questions bool) (err error) {
	cfg := p.cfg
	ask := func(value *string, question, proposal string) {
		if *value == "" && questions && err == nil {
			*value, err = r.Ask(ctx, question, proposal)
		}
		*value = cmp.Or(*value, proposal)
	}
	held := identity(cfg).Machine().Name
	if p.member {
		r.Name = cmp.Or(r.Name, held)
		if r.Name != held {
			return fmt.Errorf("this machine has already joined as %s: leave out --name", held)
		}
	}
	ask(&r.Name, "Name of this machine", p.name)
	if err != nil {
		return err
	}
	if err := checkName(r.Name); err != nil {
		return err
	}
	p.defaultZone = r.Zone == ""
	ask(&r.Zone, "Zone (machines that can fail together share one)", cmp.Or(cfg.Zone, p.returned.zone(r.Name), r.Name))
	p.defaultZone = p.defaultZone && r.Zone == r.Name
	if err != nil {
		return err
	}
	if r.Address, err = r.chooseAddress(ctx, cfg.Address, questions); err != nil {
		return err
	}
	cfg.Name, cfg.Zone = r.Name, r.Zone
	setAnnounce(cfg, r.Announce)
	if err := setAddresses(cfg, r.Address, r.Portals); err != nil {
		return err
	}
	return r.Etcd.configure(cfg)
}

func checkName(name string) error {
	if err := trust.CheckName(name); err != nil {
		return fmt.Errorf("%w; set this machine's name with --name", err)
	}
	if name == "localhost" || strings.HasPrefix(name, "localhost.") {
		return fmt.Errorf("%s does not tell this machine from others: give it a host name, or add --name NAME", name)
	}
	return nil
}

// checkMembership asks the cluster whether it accepts the machine, and takes the machine's roles from its response.
func (r *run) checkMembership(ctx context.Context, p *plan) (err error) {
	if r.Token == nil {
		warning, err := checkOwnClock(time.Now())
		r.warn(warning)
		return err
	}
	if p.cluster, err = r.checkJoin(ctx, p, nil); err != nil {
		return err
	}
	if own := identity(p.cfg).State().GetClusterId(); p.cfg.Open || len(own) > 0 && !bytes.Equal(own, p.cluster.GetClusterId()) {
		return errors.New(`this machine belongs to another cluster than the token: if it was set up without --join by mistake, ` +
			`run "ashlar setup --reset" and then this command again`)
	}
	p.cfg.Roles = p.cluster.GetRoles()
	if flag := r.gatewayFlag(); flag != "" && !p.cfg.Has(trust.Gateway) {
		return fmt.Errorf("the token lacks the role gateway: leave out %s, or get a token with that role (ashlar machine token)", flag)
	}
	warning, err := checkRelease(p.cluster)
	r.warn(warning)
	return err
}

// planDisks checks the disks, and adds them to the configuration.
func (r *run) planDisks(ctx context.Context, p *plan, questions bool) (err error) {
	cfg := p.cfg
	switch {
	case !cfg.Has(trust.Chunkserver) && len(r.Disks) > 0:
		return errors.New("the token lacks the role chunkserver: leave out --disk, or get a token with that role (ashlar machine token)")
	case !cfg.Has(trust.Chunkserver):
		cfg.Disks = nil
	case questions:
		err = r.askDisks(ctx, p.returned)
	case len(r.Disks) == 0 && len(cfg.Disks) == 0:
		err = noDisk(ctx, r.Token != nil)
	case len(r.Disks) == 0:
		for _, d := range cfg.Disks {
			r.Disks = append(r.Disks, d.Dir)
		}
	}
	if err != nil {
		return err
	}
	p.disks, err = r.host.Check(ctx, disks.Request{
		Paths: r.Disks, Format: r.Format, Erase: r.Erase, Encrypt: r.Encrypt, Pool: r.Pool, Existing: cfg.Disks, Systemd: r.service.Systemd,
		Cluster: p.cluster.GetClusterId(), ClusterEncrypts: p.cluster.GetEncrypted() || p.diskKey != nil, Former: formerDisks(p.cluster.GetDisks(), r.Name),
	})
	if err != nil {
		return err
	}
	cfg.Disks = nil // a machine that joins again keeps only the disks that the command names
	for _, d := range p.disks.Disks {
		cfg.Disks = append(cfg.Disks, d.Disk)
	}
	p.returned = slices.DeleteFunc(p.returned, func(d returnedDisk) bool { // an answer may have left it out
		return !slices.ContainsFunc(p.disks.Disks, func(o disks.Planned) bool { return o.Chunkserver == uint64(d.ID) })
	})
	for _, warning := range p.disks.Warnings {
		r.warn(warning)
	}
	if pools := p.cluster.GetPools(); r.Pool != "" && len(pools) > 0 && !slices.Contains(pools, r.Pool) {
		r.warn(fmt.Sprintf("the pool %s is new; the cluster has %s", r.Pool, strings.Join(pools, ", ")))
	}
	p.erase, err = removedDisks(p.disks, p.cluster, r.Erase)
	return err
}

// warn prints a warning, unless it is empty.
func (r *run) warn(warning string) {
	if warning != "" {
		r.Note("Warning: %s.", strings.TrimSuffix(warning, "."))
	}
}
