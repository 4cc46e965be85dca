package setup

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/probe"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/disks"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// A joining machine that has the disks of a machine that is down takes that machine's place. This file finds out which
// machine that is, and what to keep of its settings. The metaserver decides whether to allow it.

// returnedDisk is a disk of this machine with data that the cluster can use.
type returnedDisk struct {
	disks.Found
	// known is nil if restored metadata lacks the chunkserver.
	known *metav1.KnownDisk
}

// returnedDisks are the disks that a machine brings back to its cluster.
type returnedDisks []returnedDisk

// presented returns the disks as a request has them.
func (all returnedDisks) presented() (out []*metav1.PresentedDisk) {
	for _, d := range all {
		out = append(out, present(d.Found))
	}
	return out
}

func present(d disks.Found) *metav1.PresentedDisk {
	return &metav1.PresentedDisk{Chunkserver: uint64(d.ID), Secret: d.UUID[:]}
}

func (all returnedDisks) paths() (out []string) {
	for _, d := range all {
		out = append(out, d.Path)
	}
	return out
}

// of returns the disks that the machine with a name had.
func (all returnedDisks) of(name string) returnedDisks {
	return slices.DeleteFunc(slices.Clone(all), func(d returnedDisk) bool { return d.known.GetMachine() != name })
}

// flags returns the flags that name the disks.
func (all returnedDisks) flags() string { return pathFlags(all.paths()) }

// machineName returns the name of the machine that the disks identify, or else own.
func (all returnedDisks) machineName(own string) (string, error) {
	var down []string
	for _, d := range all {
		if d.known.GetMachineDown() && !slices.Contains(down, d.known.GetMachine()) {
			down = append(down, d.known.GetMachine())
		}
	}
	switch {
	case len(down) == 0 || slices.Contains(down, own):
		return own, nil
	case len(down) == 1:
		return down[0], nil
	}
	var choices []string
	for _, name := range down {
		choices = append(choices, fmt.Sprintf(`"--name %s %s"`, quote(name), all.of(name).flags()))
	}
	return "", fmt.Errorf("the disks belong to several machines: say which one this is, with %s", strings.Join(choices, " or "))
}

// zone returns the zone of the machine with a name, or "".
func (all returnedDisks) zone(name string) string {
	if own := all.of(name); len(own) > 0 {
		return own[0].known.GetZone()
	}
	return ""
}

// recognize asks the cluster about the disks of a joining machine, and sets p.returned and p.name. Without --disk it
// searches the machine. It uses what it finds if the name of the machine confirms it, and otherwise only proposes it.
func (r *run) recognize(ctx context.Context, p *plan, questions bool) (err error) {
	host, _ := os.Hostname() // an empty name is refused later
	own := cmp.Or(r.Name, p.cfg.Name, host)
	if p.member {
		own = identity(p.cfg).Machine().Name
	}
	p.name = own
	if r.Token == nil {
		return nil
	}
	paths := r.Disks
	if len(paths) == 0 {
		for _, d := range p.cfg.Disks {
			paths = append(paths, d.Dir)
		}
	}
	found := r.host.Identify(ctx, paths)
	if len(paths) == 0 {
		found = r.host.Search(ctx)
	}
	if p.returned, err = r.awaitOwners(ctx, p, own, found); err != nil {
		return err
	}
	if len(paths) == 0 {
		p.returned = slices.DeleteFunc(p.returned, func(d returnedDisk) bool { return d.known.GetUp() })
	} else if r.previous() == nil { // otherwise its own chunkservers may not have stopped yet
		if err := p.returned.checkStopped(); err != nil {
			return err
		}
	}
	if r.Name == "" && !p.member {
		if p.name, err = p.returned.machineName(own); err != nil {
			return err
		}
	}
	if len(paths) > 0 || len(p.returned) == 0 {
		return nil
	}
	return r.chooseFound(p, p.name == own, questions)
}

// noticeMax bounds the wait until the cluster has noticed that the machine of a disk has failed.
const noticeMax = time.Minute

// awaitOwners is askOwners once the cluster knows which of the disks' machines are down. Until then, it would take the disk
// of a machine that has just failed for a copy.
func (r *run) awaitOwners(ctx context.Context, p *plan, name string, found []disks.Found) (all returnedDisks, err error) {
	deadline := time.Now().Add(min(noticeMax, r.Timeout))
	noted := false
	err = wait.Until(ctx, time.Second, func() (bool, error) {
		if all, err = r.askOwners(ctx, p, name, found); err != nil {
			return false, err
		}
		silent := all.silentOwner(ctx)
		if silent != "" && !noted {
			noted = true
			r.Note("Waiting for the cluster to notice that %s is down", silent)
		}
		return silent == "" || time.Now().After(deadline), nil
	})
	return all, err
}

// silentOwner returns a machine that does not respond although the cluster does not list it as down, or "".
func (all returnedDisks) silentOwner(ctx context.Context) string {
	var names, addresses []string
	for _, d := range all {
		if d.known.GetMachine() != "" && !d.known.GetMachineDown() {
			names = append(names, d.known.GetMachine())
			addresses = append(addresses, d.known.GetAddress())
		}
	}
	if n := slices.IndexFunc(probeAll(ctx, "", addresses), func(o probe.Outcome) bool { return o.Result == probe.Silent }); n >= 0 {
		return names[n]
	}
	return ""
}

// askOwners returns those of the disks that belong to the cluster.
func (r *run) askOwners(ctx context.Context, p *plan, name string, found []disks.Found) (all returnedDisks, err error) {
	if len(found) == 0 {
		return nil, nil
	}
	request := &metav1.CheckJoinRequest{Name: name, Identify: true}
	for _, d := range found {
		request.Disks = append(request.Disks, present(d))
	}
	reply, _, err := r.callCheckJoin(ctx, p, "", request)
	if err != nil {
		return nil, callError(err)
	}
	for _, d := range found {
		if !bytes.Equal(d.Cluster[:], reply.GetClusterId()) || slices.Contains(reply.GetRemovedChunkservers(), uint64(d.ID)) {
			continue
		}
		returned := returnedDisk{Found: d}
		if at := slices.IndexFunc(reply.GetDisks(), func(k *metav1.KnownDisk) bool { return k.GetChunkserver() == uint64(d.ID) }); at >= 0 {
			returned.known = reply.GetDisks()[at]
		}
		all = append(all, returned)
	}
	return all, nil
}

// checkStopped refuses the disk of a chunkserver that is running.
func (all returnedDisks) checkStopped() error {
	for _, d := range all {
		if d.known.GetUp() {
			return fmt.Errorf("%s holds the data of chunkserver %d, which is running at %s, so this disk is a copy or is in use: leave it out. "+
				"If that chunkserver has only just stopped, run this command again", d.Path, d.ID, d.known.GetAddress())
		}
	}
	return nil
}

// chooseFound selects among the disks that a search has found. named means that p.name did not come from the disks.
func (r *run) chooseFound(p *plan, named, questions bool) error {
	own := p.returned.of(p.name)
	for n, d := range own {
		if at := slices.IndexFunc(own[:n], func(o returnedDisk) bool { return o.ID == d.ID }); at >= 0 {
			return fmt.Errorf("%s and %s both hold the data of chunkserver %d: name the disks with --disk, and leave out the older copy",
				own[at].Path, d.Path, d.ID)
		}
	}
	if len(own) > 0 {
		p.returned = own
	}
	switch {
	case questions:
		return nil
	case len(own) == 0:
		return fmt.Errorf(`this machine has disks with data of the cluster: add "%s" to join with them, which keeps their data`, p.returned.flags())
	case !named:
		return fmt.Errorf(`this machine has the disks of %s, which is down: add "%s" to take its place, which keeps their data. `+
			"To join with them as a new machine, also add --name NAME", p.name, own.flags())
	}
	r.Disks = own.paths()
	return nil
}

// takePlace applies the settings of the machine whose place this one takes, and says what the disks mean for the join.
func (r *run) takePlace(p *plan) error {
	for _, d := range p.returned {
		if other := d.known.GetMachine(); other != "" && other != r.Name {
			r.warn(fmt.Sprintf("%s is a disk of %s, and moves to %s with its data", d.Path, other, r.Name))
		}
	}
	former := p.cluster.GetFormer()
	if former == nil {
		return nil
	}
	r.Note("This machine takes the place of %s, which is down", r.Name)
	for _, id := range former.GetMissingChunkservers() {
		r.warn(fmt.Sprintf("the disk of chunkserver %d of %s is not among the disks. If it is intact, add it afterwards with "+
			"ashlar disk add, which keeps its data", id, r.Name))
	}
	if r.previous() != nil {
		return nil
	}
	if p.defaultZone && len(p.returned.of(r.Name)) == 0 && !strings.Contains(former.GetZone(), ",") {
		r.Zone = cmp.Or(former.GetZone(), r.Zone)
		p.cfg.Zone = r.Zone
	}
	return r.inherit(p.cfg, former)
}

// formerMachineAdvice returns the lines of Result.Next about the machines that are down, and whose disks or place this one takes.
func (p *plan) formerMachineAdvice() (lines []string) {
	if p.cluster.GetFormer() != nil {
		lines = append(lines, fmt.Sprintf("This machine has taken the place of %s, so no machine has to be removed. If the former system "+
			`starts again, the cluster refuses it: run "ashlar setup --reset" on it.`, p.cfg.Name))
	}
	named := []string{p.cfg.Name}
	for _, d := range p.returned {
		if name := d.known.GetMachine(); d.known.GetMachineDown() && !slices.Contains(named, name) {
			named = append(named, name)
			lines = append(lines, fmt.Sprintf("The cluster still lists %s, which is down. If it will not return, first move any other disks "+
				"of it, and then remove it:", name), "  ashlar machine remove "+quote(name))
		}
	}
	return lines
}

// inherit gives the machine the gateway of a former one. Flags take precedence.
func (r *run) inherit(cfg *machine.Config, former *metav1.FormerMachine) error {
	if former.GetGateway() == "" || !cfg.Has(trust.Gateway) {
		return nil
	}
	if former.GetGateway() != cfg.Name { // the name determines the portal group
		role := string(trust.Gateway)
		keys := map[string]any{}
		maps.Copy(keys, cfg.Overrides[role])
		keys["name"] = former.GetGateway()
		all := map[string]map[string]any{}
		maps.Copy(all, cfg.Overrides)
		all[role] = keys
		cfg.Overrides = all
	}
	if r.Announce == nil && former.GetUnannounced() {
		r.Announce = new(false)
		setAnnounce(cfg, r.Announce)
	}
	if len(r.Portals) == 0 && announced(cfg) != former.GetUnannounced() {
		for _, portal := range former.GetPortals() {
			if host, _, _ := net.SplitHostPort(portal); isLocal(host) {
				r.Portals = append(r.Portals, portal)
			} else {
				r.warn(fmt.Sprintf("hosts know %s by the portal %s, whose address this machine does not have: they must discover its portals again",
					cfg.Name, portal))
			}
		}
		if slices.Equal(r.Portals, portals(cfg)) {
			return nil
		}
	}
	return setAddresses(cfg, cfg.Address, r.Portals)
}

// formerDisks returns disks.Request.Former for the machine with a name. A disk of another machine keeps only its pool.
func formerDisks(known []*metav1.KnownDisk, name string) map[uint64]machine.Disk {
	all := map[uint64]machine.Disk{}
	for _, k := range known {
		var d machine.Disk
		if k.GetPool() != "default" {
			d.Pool = k.GetPool()
		}
		_, text, _ := net.SplitHostPort(k.GetAddress())
		port, _ := strconv.Atoi(text) // 0 gives no number
		if n := port - machine.PortChunkserver + 1; n >= 1 && n <= machine.DisksMax && (k.GetMachine() == name || k.GetMachine() == "") {
			d.Number = n
		}
		all[k.GetChunkserver()] = d
	}
	return all
}
