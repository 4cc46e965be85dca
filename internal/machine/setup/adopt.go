package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/configs"
	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Adoption hands the daemons that were started by hand to the service. Its invariants:
//
//  1. Each daemon keeps every setting, its user and its files. No data is moved or converted.
//  2. machine.yaml lists all daemons before the first one is stopped. The service starts a daemon when its ports are free, so
//     each is run by someone at every moment, also after a power cut.
//  3. One daemon is stopped at a time, and only when the cluster can do without it (adopt_safe.go).
//  4. The only state is machine.yaml and the processes that still run, so the command can be repeated.

// settleMax is how long adoption waits for daemons that were stopped. They may need machines that are stopped too.
const settleMax = 15 * time.Second

// Adopt makes the service run this machine's daemons. files name the configurations of daemons that are not running, each as
// FILE or ROLE=FILE.
func Adopt(ctx context.Context, o *Options, files []string) error {
	unlock, err := Lock()
	if err != nil {
		return err
	}
	defer unlock()
	r, err := start(ctx, o)
	if err != nil {
		return err
	}
	if err = r.adopt(ctx, files); err != nil && ctx.Err() != nil {
		return errors.New("the adoption was interrupted: run the same command again to finish it")
	}
	return err
}

func (r *run) adopt(ctx context.Context, files []string) error {
	if r.journal != nil {
		return errors.New(`the setup of this machine is unfinished: undo it with "ashlar setup --reset", then run this command again`)
	}
	found, err := findDaemons(files)
	if err != nil {
		return err
	}
	cfg := r.current
	outcome := Adopted
	if cfg == nil {
		if cfg, err = r.describeAdopted(ctx, found); err != nil {
			return err
		}
	}
	old, err := toReplace(cfg, found)
	if err != nil {
		return err
	}
	if len(old) == 0 && r.current != nil && running(cfg) {
		outcome = Unchanged
	}
	cluster, err := r.watchCluster(cfg, old)
	if err != nil {
		return err
	}
	defer cluster.close()
	if r.current == nil {
		if err := r.checkAdoption(ctx, cluster, found, old); err != nil {
			return fmt.Errorf("%w. Nothing was changed", err)
		}
	}
	if err := r.handOver(ctx, cfg, found); err != nil {
		return err
	}
	for _, d := range old {
		if err := r.replace(ctx, cfg, cluster, d); err != nil {
			return fmt.Errorf("%w. To finish the adoption, run the same command again", err)
		}
	}
	return r.finishAdoption(ctx, cfg, outcome, len(old) > 0)
}

// describeAdopted returns the configuration with which the daemons stay as they are.
func (r *run) describeAdopted(ctx context.Context, found []*handStarted) (cfg *machine.Config, err error) {
	if err := checkTogether(found); err != nil {
		return nil, err
	}
	cfg = machine.Default()
	var daemons []daemon.Config
	for _, d := range found {
		daemons = append(daemons, d.cfg)
		if dir := d.cfg.Base().IdentityDir; dir != "" {
			cfg.IdentityDir = dir
		}
		if c, ok := d.cfg.(*daemon.ChunkserverConfig); ok {
			cfg.Zone = cmp.Or(cfg.Zone, c.Zone)
		}
	}
	holder := identity(cfg).Holder()
	host, _ := os.Hostname() // an empty name is refused below
	cfg.Name = cmp.Or(holder.Name, r.Name, host)
	if r.Name != "" && r.Name != cfg.Name {
		return nil, fmt.Errorf("this machine has joined as %s: leave out --name", cfg.Name)
	}
	if err := trust.CheckName(cfg.Name); err != nil {
		return nil, fmt.Errorf("%w; set this machine's name with --name", err)
	}
	if cfg.Address, err = r.adoptedAddress(ctx, found); err != nil {
		return nil, err
	}
	cfg.Zone = cmp.Or(cfg.Zone, cfg.Name)
	if err := cfg.Adopt(daemons); err != nil {
		return nil, err
	}
	cfg.Open = holder.ID == "" || slices.ContainsFunc(cfg.Roles, func(role string) bool { return !holder.Runs(trust.Role(role)) })
	r.placeConsole(ctx, cfg)
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("the daemons' configurations cannot be combined (%w): correct them, and run the command again", err)
	}
	return cfg, nil
}

// adoptedAddress returns the address at which the cluster reaches the daemons, or else the one from which they reach it.
func (r *run) adoptedAddress(ctx context.Context, found []*handStarted) (string, error) {
	if r.Address != "" {
		if !isLocal(r.Address) {
			return "", fmt.Errorf("--address %s is not an address of this machine, which has %s", r.Address, listOwnAddresses())
		}
		return r.Address, nil
	}
	for _, d := range found {
		for _, address := range d.clusterAddresses() {
			host, _, _ := net.SplitHostPort(address)
			ips, _ := net.DefaultResolver.LookupHost(ctx, host) // there are other candidates
			if i := slices.IndexFunc(ips, isLocal); i >= 0 && !configs.Wildcard(address) {
				return ips[i], nil
			}
		}
	}
	if own, _ := addressesTowards(ctx, metaserversOf(found)); len(own) > 0 {
		return own[0], nil
	}
	return "", errors.New("cannot tell this machine's address from the daemons' configurations: add --address IP")
}

// placeConsole moves the machine's console to the next port if its own is taken, usually by a console that was started by hand.
func (r *run) placeConsole(ctx context.Context, cfg *machine.Config) {
	for port := machine.PortConsole; cfg.Has(trust.Metaserver) && port < machine.PortChunkserver; port++ {
		if CheckPorts(ctx, []machine.Port{{Address: cfg.HostPort(port)}}) != nil {
			continue
		}
		if port != machine.PortConsole {
			cfg.Overrides["console"] = map[string]any{"listen": cfg.HostPort(port)}
			r.warn(fmt.Sprintf("port %d is in use, so the machine's console gets port %d", machine.PortConsole, port))
		}
		return
	}
}

// toReplace names the daemons after cfg, and returns the running ones in the order of their replacement. A daemon comes before
// those that it needs, because stopping a unit also stops the units that require it.
func toReplace(cfg *machine.Config, found []*handStarted) (old []*handStarted, err error) {
	for _, d := range found {
		d.name = cfg.DaemonAt(d.role.Name, d.listen())
		if d.name == "" {
			return nil, fmt.Errorf("this machine is already set up, and %s is not in %s: stop it, or add it to that file", d, machine.DefaultFile)
		}
		if d.process != nil {
			old = append(old, d)
		}
	}
	order := []string{"worker", "gateway", "chunkserver", "metaserver", "etcd"}
	slices.SortFunc(old, func(a, b *handStarted) int {
		return cmp.Or(slices.Index(order, a.role.Name)-slices.Index(order, b.role.Name), strings.Compare(a.name, b.name))
	})
	return old, nil
}

// checkAdoption makes the checks that come before the first change.
func (r *run) checkAdoption(ctx context.Context, cluster *clusterWatch, found, old []*handStarted) error {
	for _, d := range found {
		r.Note("Found %s", d)
		if err := daemon.Check(d.cfg); err != nil {
			return fmt.Errorf("%s would not start again (%w): correct its configuration", d, err)
		}
		// A chunkserver may have left no record of its mount, so it would take an empty directory for a new disk.
		if c, ok := d.cfg.(*daemon.ChunkserverConfig); ok && d.process == nil && !holdsData(c.Dir) {
			return fmt.Errorf("%s has no data in %s: mount its disk, or add a new disk later with ashlar disk add", d, c.Dir)
		}
	}
	if err := r.checkUnits(found); err != nil {
		return err
	}
	if len(old) == 0 || r.Force {
		return nil
	}
	return r.step(ctx, "Checking the cluster", func(ctx context.Context) error {
		if err := cluster.checkComplete(ctx, found); err != nil {
			return err
		}
		return cluster.awaitSafe(ctx, old...)
	})
}

// handOver makes the service responsible for the daemons from the next boot on, and starts it. Saving machine.yaml is the
// commit: it enables the service and disables the daemons' units.
func (r *run) handOver(ctx context.Context, cfg *machine.Config, found []*handStarted) error {
	return r.step(ctx, "Starting the service", func(ctx context.Context) error {
		if err := fenceUnits(ctx, found); err != nil {
			return err
		}
		if r.current == nil {
			owner := found[0].owner
			if err := cmp.Or(ownDir(cfg.Dir, owner), ownDir(filepath.Join(cfg.Dir, "run"), owner)); err != nil {
				return err
			}
			if err := r.adaptUnit(ctx, cfg, found); err != nil {
				return err
			}
			if err := cfg.Save(machine.DefaultFile); err != nil {
				return err
			}
		}
		return r.service.Start(ctx, cfg)
	})
}

func ownDir(dir string, owner Owner) error {
	if err := atomicfile.MakeDir(dir); err != nil {
		return err
	}
	return cmp.Or(os.Lchown(dir, owner.UID, owner.GID), atomicfile.SyncDir(dir))
}

// replace stops one daemon when that is safe, and waits until the service runs it.
func (r *run) replace(ctx context.Context, cfg *machine.Config, cluster *clusterWatch, d *handStarted) error {
	if !r.Force {
		err := r.step(ctx, "Waiting until "+d.name+" can be restarted", func(ctx context.Context) error { return cluster.awaitSafe(ctx, d) })
		if err != nil {
			return err
		}
	}
	if d.restarter != "" {
		return fmt.Errorf("%s would restart %s: stop it there for good now, and the service takes over", d.restarter, d)
	}
	return r.step(ctx, "Restarting "+d.name+" under the service", func(ctx context.Context) error {
		if err := d.stop(ctx); err != nil {
			return err
		}
		if state, err := machine.Status(cfg); err == nil && state.PID > 0 {
			_ = syscall.Kill(state.PID, syscall.SIGHUP) // ends the delay after a failed start; the delay is short anyway
		}
		if err := r.awaitSuccessor(ctx, cfg, d); err != nil {
			return err
		}
		if d.unit == "" && d.parent > 1 && procName(d.parent) != "" {
			r.warn(fmt.Sprintf("%s started %s and is still running: if it restarts daemons, stop it", describeProcess(d.parent), d))
		}
		return nil
	})
}

// stop stops a running daemon, and waits for its exit.
func (d *handStarted) stop(ctx context.Context) error {
	if d.unit != "" {
		return stopUnit(ctx, d.unit)
	}
	if err := daemon.Terminate(d.process); err != nil {
		return fmt.Errorf("cannot stop %s: %w", d, err)
	}
	return await(ctx, func() error {
		if line, _ := os.ReadFile(procFile(d.process.Pid, "cmdline")); len(line) == 0 || d.process.Signal(syscall.Signal(0)) != nil {
			return nil //nolint:nilerr // the process has exited
		}
		return fmt.Errorf("%s does not stop: end it with kill -9 %d, and the service takes over", d, d.process.Pid)
	})
}

// awaitSuccessor waits until the service runs a daemon. It fails early if another program has restarted the daemon first.
func (r *run) awaitSuccessor(ctx context.Context, cfg *machine.Config, d *handStarted) error {
	var again error
	err := awaitState(ctx, cfg, func(state *machine.State) error {
		s := state.Daemon(d.name)
		if s.GetState() == apistate.ProcessRunning {
			return nil
		}
		others, _ := runningDaemons() // its errors were reported at the start
		for _, o := range others {
			if o.role.Name == d.role.Name && o.listen() == d.listen() && s.GetState() == apistate.ProcessFailed {
				again = fmt.Errorf("%s has restarted %s: stop it there for good, and the service takes over", describeProcess(o.parent), o)
				return nil
			}
		}
		return fmt.Errorf("%s is not running under the service (%s): see %s", d.name, cmp.Or(s.GetError(), "it is starting"), r.service.Log())
	})
	return cmp.Or(again, err)
}

// finishAdoption waits for all daemons, and prints the result. live is set if the cluster is known to run.
func (r *run) finishAdoption(ctx context.Context, cfg *machine.Config, outcome Outcome, live bool) error {
	limit := r.Timeout
	if !live {
		limit = min(limit, settleMax)
	}
	wait, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if err := AwaitDaemons(wait, cfg); err != nil {
		state, _ := machine.Status(cfg)
		if live || ctx.Err() != nil || state == nil || !state.Running || slices.ContainsFunc(state.Daemons, hasFailed) {
			return fmt.Errorf("the machine is adopted, but %w", err)
		}
		r.warn(err.Error())
	}
	result := r.newResult(cfg, outcome)
	if state, err := machine.Status(cfg); err != nil || state.Daemon("console") == nil {
		result.ConsoleURL = ""
	}
	if outcome == Adopted {
		result.Next = append(result.Next, adoptionAdvice(cfg, r.service)...)
	}
	return r.Print(result)
}

func hasFailed(d *metav1.DaemonStatus) bool { return d.GetState() == apistate.ProcessFailed }

func adoptionAdvice(cfg *machine.Config, service *Service) []string {
	next := []string{"The daemons now read " + machine.DefaultFile + ". Remove any script or cron job that starts them."}
	if !service.Systemd {
		next = append(next, "This machine has no systemd with the unit ashlar.service. Make it run this command at every boot:", "  "+service.StartCommand())
	}
	next = append(next, "Adopt the other machines, one at a time. After the last one, finish the upgrade:", "  ashlar cluster upgrade finish")
	if cfg.StandaloneEtcd && cfg.Has(trust.Metaserver) {
		next = append(next, "Etcd has a single member. Once all machines are adopted and the cluster is closed, let it grow to three:", "  ashlar setup --builtin-etcd")
	}
	if cfg.Open {
		next = append(next, "This machine has no certificate with its roles. The status shows it as a machine, and it runs a console, once it has one: "+
			"see \"Close a cluster\" in docs/reference/manual-setup.md.")
	}
	return next
}

// pointToAdoption returns an error if daemons that were started by hand are in the way of a plain setup.
func (r *run) pointToAdoption() error {
	found, _ := runningDaemons() // those that cannot be read show up as ports in use
	for _, d := range found {
		if r.current == nil && r.journal == nil || r.current != nil && r.current.DaemonAt(d.role.Name, d.listen()) != "" {
			return fmt.Errorf(`%s was started by hand: run "ashlar setup --adopt" to keep this machine's daemons and their data`, d)
		}
	}
	return nil
}

func procFile(pid int, name string) string { return filepath.Join("/proc", strconv.Itoa(pid), name) }
