package setup

import (
	"cmp"
	"debug/buildinfo"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
)

// program is the main package of every release.
const program = "github.com/ashlar-storage/ashlar/cmd/ashlar"

// restarters are the programs, other than systemd, that restart a daemon when it is stopped.
var restarters = []string{"runsv", "s6-supervise", "supervise", "supervisord", "supervise-daemo"}

// handStarted is a daemon that the service does not run.
type handStarted struct {
	role daemon.Role
	cfg  daemon.Config
	// name is the daemon's name under the service, once that is known.
	name  string
	owner Owner
	// process is nil for a daemon that is not running, which file then configures.
	process *os.Process
	file    string
	parent  int
	// unit is the daemon's own systemd unit, and restarter describes another program that runs it. Both may be empty.
	unit, restarter string
}

func (d *handStarted) String() string {
	if d.process == nil {
		return fmt.Sprintf("the %s of %s", d.role.Name, d.file)
	}
	return fmt.Sprintf("the %s on %s (%s)", d.role.Name, d.listen(), cmp.Or(d.unit, fmt.Sprintf("process %d", d.process.Pid)))
}

// listen returns the daemon's main address.
func (d *handStarted) listen() string {
	switch c := d.cfg.(type) {
	case *daemon.EtcdConfig:
		return c.Listen
	case *daemon.MetaserverConfig:
		return c.Listen
	case *daemon.ChunkserverConfig:
		return c.Listen
	case *daemon.WorkerConfig:
		return c.Listen
	case *daemon.GatewayConfig:
		if len(c.Portals) > 0 {
			return c.Portals[0]
		}
	}
	return ""
}

// clusterAddresses returns the addresses at which other daemons may reach this one.
func (d *handStarted) clusterAddresses() []string {
	switch c := d.cfg.(type) {
	case *daemon.MetaserverConfig:
		return []string{cmp.Or(c.Advertise, c.Listen), c.Listen}
	case *daemon.ChunkserverConfig:
		return []string{cmp.Or(c.Advertise, c.Listen), c.Listen}
	}
	return nil
}

// paths returns the directories that the daemon writes to, its data directory first, and the files that it reads.
func (d *handStarted) paths() (dirs, files []string) {
	switch c := d.cfg.(type) {
	case *daemon.EtcdConfig:
		dirs = []string{c.Dir}
	case *daemon.MetaserverConfig:
		dirs = []string{c.Dir}
		files = []string{c.SealKeyFile, c.EtcdCA, c.EtcdCert, c.EtcdKey, c.EtcdPasswordFile}
	case *daemon.ChunkserverConfig:
		dirs = []string{c.Dir}
	}
	empty := func(path string) bool { return path == "" }
	return slices.DeleteFunc(append(dirs, d.cfg.Base().IdentityDir), empty), slices.DeleteFunc(files, empty)
}

// metaserversOf returns the metaservers that daemons know.
func metaserversOf(daemons []*handStarted) (addresses []string) {
	for _, d := range daemons {
		switch c := d.cfg.(type) {
		case *daemon.MetaserverConfig:
			addresses = append(addresses, cmp.Or(c.Advertise, c.Listen))
		case *daemon.ChunkserverConfig:
			addresses = append(addresses, c.Metaservers...)
		case *daemon.GatewayConfig:
			addresses = append(addresses, c.Metaservers...)
		case *daemon.WorkerConfig:
			addresses = append(addresses, c.Metaservers...)
		}
	}
	slices.Sort(addresses)
	return slices.Compact(addresses)
}

// findDaemons returns the running daemons, followed by those of the files that are not among them.
func findDaemons(files []string) ([]*handStarted, error) {
	found, err := runningDaemons()
	if err != nil {
		return nil, err
	}
	for _, file := range files {
		d, err := daemonOfFile(file)
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(found, func(o *handStarted) bool { return o.role.Name == d.role.Name && o.listen() == d.listen() }) {
			continue
		}
		found = append(found, d)
	}
	// A stopped daemon runs as the owner of its data. One without data runs as the others do.
	var common Owner
	var unknown []*handStarted
	for _, d := range slices.Backward(found) {
		var dir syscall.Stat_t
		switch dirs, _ := d.paths(); {
		case d.process != nil:
		case d.role.Name == "gateway" || d.role.Name == "worker" || len(dirs) == 0 || syscall.Stat(dirs[0], &dir) != nil || !holdsData(dirs[0]):
			unknown = append(unknown, d)
			continue
		default:
			d.owner = Owner{int(dir.Uid), int(dir.Gid)}
		}
		common = d.owner
	}
	for _, d := range unknown {
		d.owner = common
	}
	return found, nil
}

// daemonOfFile reads FILE or ROLE=FILE. Without a role, the keys or the name of the file must tell it.
func daemonOfFile(arg string) (*handStarted, error) {
	roles := daemon.Roles
	file := arg
	if name, rest, ok := strings.Cut(arg, "="); ok {
		if i := slices.IndexFunc(roles, func(r daemon.Role) bool { return r.Name == name }); i >= 0 {
			roles = roles[i : i+1]
			file = rest
		}
	}
	cwd, err := os.Getwd()
	if _, missing := os.Stat(file); err != nil || missing != nil {
		return nil, fmt.Errorf("--config: %w", cmp.Or(err, missing))
	}
	var fits []*handStarted
	for _, r := range roles {
		cfg, err := r.ConfigOf([]string{"--config", file}, nil, cwd)
		d := &handStarted{role: r, cfg: cfg, file: file}
		if len(roles) == 1 || strings.HasPrefix(filepath.Base(file), r.Name) {
			return d, err
		}
		if err == nil && r.Name != daemon.Worker.Name { // its keys are those of other daemons too
			fits = append(fits, d)
		}
	}
	if len(fits) != 1 {
		return nil, fmt.Errorf("cannot tell which kind of daemon %s configures: name it, as in --config chunkserver=%[1]s", file)
	}
	return fits[0], nil
}

// runningDaemons returns this machine's daemons that were started by hand. Those in containers belong to other machines.
func runningDaemons() (found []*handStarted, err error) {
	entries, err := os.ReadDir("/proc")
	for _, e := range entries {
		pid, _ := strconv.Atoi(e.Name())
		args := procList(pid, "cmdline")
		if len(args) < 2 || len(args) > 2 && !strings.HasPrefix(args[2], "-") { // "ashlar gateway list" is no daemon
			continue
		}
		i := slices.IndexFunc(daemon.Roles, func(r daemon.Role) bool { return r.Name == args[1] })
		if i < 0 || !isAshlar(pid) || !shares(pid, "ns/net") || !shares(pid, "root") {
			continue
		}
		d, bad := inspect(pid, daemon.Roles[i], args[2:])
		if d != nil {
			found = append(found, d)
		}
		err = cmp.Or(err, bad)
	}
	return found, err
}

// inspect describes a running daemon. It returns nil for one that has exited or that the service runs.
func inspect(pid int, role daemon.Role, args []string) (*handStarted, error) {
	d := &handStarted{role: role, parent: procNumber(pid, "PPid"), owner: Owner{procNumber(pid, "Uid"), procNumber(pid, "Gid")}}
	d.process, _ = os.FindProcess(pid) // never fails on Linux, and keeps a reused PID from getting the signal
	cwd, gone := os.Readlink(procFile(pid, "cwd"))
	switch parent := procList(d.parent, "cmdline"); {
	case gone != nil || len(parent) > 2 && parent[1] == "machine" && parent[2] == "run":
		return nil, nil //nolint:nilerr,nilnil // there is nothing to adopt
	case len(parent) > 1 && parent[1] == "dev" && isAshlar(d.parent):
		return nil, fmt.Errorf("ashlar dev is running as process %d, and its cluster cannot be adopted: stop it", d.parent)
	}
	var err error
	if d.cfg, err = role.ConfigOf(args, procList(pid, "environ"), cwd); err != nil {
		return nil, fmt.Errorf("cannot read the configuration of the %s that runs as process %d (%w): restore it, or stop that process", role.Name, pid, err)
	}
	d.unit = unitOf(pid, d.parent)
	if slices.Contains(restarters, procName(d.parent)) {
		d.restarter = describeProcess(d.parent)
		d.unit = ""
	}
	return d, nil
}

func isAshlar(pid int) bool {
	info, err := buildinfo.ReadFile(procFile(pid, "exe"))
	return err == nil && info.Path == program
}

// shares reports whether a link of a process leads to the same file as ours.
func shares(pid int, link string) bool {
	theirs, errTheirs := os.Stat(procFile(pid, link))
	ours, errOurs := os.Stat(filepath.Join("/proc/self", link))
	return errTheirs == nil && errOurs == nil && os.SameFile(theirs, ours)
}

// procList returns the arguments or the environment of a process.
func procList(pid int, name string) []string {
	text, _ := os.ReadFile(procFile(pid, name)) // it may have exited
	return strings.Split(strings.TrimSuffix(string(text), "\x00"), "\x00")
}

// procNumber returns the first number of a line in the status of a process.
func procNumber(pid int, key string) (n int) {
	text, _ := os.ReadFile(procFile(pid, "status")) // it may have exited
	_, rest, _ := strings.Cut(string(text), "\n"+key+":")
	_, _ = fmt.Sscan(rest, &n)
	return n
}

func procName(pid int) string { return strings.TrimSpace(procList(pid, "comm")[0]) }

func describeProcess(pid int) string { return fmt.Sprintf("%s (process %d)", procName(pid), pid) }

// checkTogether returns an error unless one service can run all the daemons.
func checkTogether(found []*handStarted) error {
	if len(found) == 0 {
		return errors.New("no daemon is running on this machine: start them, or name their configuration files with --config FILE")
	}
	if len(found) == 1 && found[0].role.Name == "etcd" {
		return fmt.Errorf("%s is the only daemon, but a machine needs a metaserver, a chunkserver or a gateway: leave it running as it is", found[0])
	}
	for i, a := range found {
		for _, b := range found[:i] {
			dirA := a.cfg.Base().IdentityDir
			dirB := b.cfg.Base().IdentityDir
			switch {
			case a.role.Name == b.role.Name && a.role.Name != "chunkserver":
				return fmt.Errorf("a machine can run one %s, but this one has %s and %s: stop one for good", a.role.Name, b, a)
			case a.owner.UID != b.owner.UID:
				return fmt.Errorf("%s runs as user %d and %s as user %d, but the service has one user: "+
					"give the files of one daemon to the other user, and restart it as that user", b, b.owner.UID, a, a.owner.UID)
			case dirA != "" && dirB != "" && filepath.Clean(dirA) != filepath.Clean(dirB):
				return fmt.Errorf("%s and %s have different values of identity-dir, but a machine has one: give them the same", b, a)
			}
		}
	}
	if len(found) > machine.DisksMax {
		return fmt.Errorf("a machine can run at most %d chunkservers", machine.DisksMax)
	}
	return nil
}
