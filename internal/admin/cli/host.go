package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/ashlar-storage/ashlar/configs"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/hosts/host"
	"github.com/ashlar-storage/ashlar/internal/hosts/hostcmd"
	"github.com/ashlar-storage/ashlar/internal/machine/systemd"
)

const (
	// hostTimeout is the default --timeout of the commands that change an attachment.
	hostTimeout = 5 * time.Minute
	// bootTimeout is the longest time for which "host repair --watch" holds up the boot.
	bootTimeout = time.Minute
)

func hostCommand() *cobra.Command {
	return newGroup("host", "Attach volumes to this Linux host as multipath devices", hostAttach(), hostDetach(), hostList(), hostRepair())
}

// hostFlags are the flags that say who this host is.
type hostFlags struct{ stateDir, name string }

func (f *hostFlags) addStateDir(c *cobra.Command) {
	c.Flags().StringVar(&f.stateDir, "state-dir", hostcmd.DefaultStateDir, "`DIR` with the state of this host's attachments")
}

func (f *hostFlags) add(c *cobra.Command) {
	f.addStateDir(c)
	c.Flags().StringVar(&f.name, "host", "", "`NAME` of this host in the volume's binding (default: the host name)")
	setDefaultTimeout(c, hostTimeout)
}

// open returns this host and its manager. log may be nil.
func (f *hostFlags) open(inv *invocation, log *zap.Logger) (*hostcmd.Host, *host.Manager, error) {
	if os.Geteuid() != 0 {
		return nil, nil, errors.New("this command must run as root")
	}
	name, err := os.Hostname()
	if err != nil {
		return nil, nil, err
	}
	h := &hostcmd.Host{Name: cmp.Or(f.name, name), Note: hostcmd.MachineNote(), Admin: inv.Admin, NoAdmin: inv.NoCredentials}
	m, err := host.New(host.Options{StateDir: f.stateDir, Log: log, Portals: h.Portals})
	h.Manager = m
	return h, m, err
}

func hostAttach() *cobra.Command {
	var f hostFlags
	var o hostcmd.AttachOptions
	var mount host.Mount
	c := newCommand("attach VOLUME", "Attach a volume to this host and print its device", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			if err := checkAttach(&o, mount); err != nil {
				return err
			}
			h, _, err := f.open(inv, nil)
			if err != nil {
				return err
			}
			a, err := h.Attach(ctx, args[0], o)
			if err != nil {
				return explainAttach(err, args[0])
			}
			if a.State != host.Healthy {
				inv.Err.Note("volume %s is %s: %s", a.Name, a.State, a.Problem)
			}
			f.startService(ctx, inv, a)
			return inv.Print(a, func(w io.Writer) { writeRow(w, a.Device) })
		})
	c.Long = c.Short + `.

The command binds the volume to this host, logs in to up to three gateways, and
prints the path of the multipath device. It needs root, open-iscsi and
multipath-tools. Repeating it is safe, and adds what is missing.

--fs creates a file system only on a blank volume. Existing data is never
formatted.`
	c.Example = `  ashlar host attach db
  ashlar host attach db --fs xfs --mount /srv/db --persistent`
	f.add(c)
	c.Flags().StringVar(&mount.Dir, "mount", "", "mount the volume's file system at `DIR`")
	c.Flags().StringVar(&mount.Type, "fs", "", "with --mount: create a file system of this `TYPE` if the volume is blank: ext4 or xfs")
	c.Flags().StringArrayVar(&mount.Options, "mount-options", nil, "with --mount: comma-separated `OPTIONS`, such as ro or noatime,discard")
	c.Flags().BoolVar(&o.Persistent, "persistent", false, "attach and mount the volume again after a reboot")
	c.Flags().BoolVar(&o.Guest, "guest", false, "the volume is a virtual machine's disk: keep this host from activating its partitions, LVM and RAID")
	c.Flags().BoolVar(&o.Shared, "shared", false, "allow several hosts; they must use a file system designed for shared disks")
	c.Flags().StringArrayVar(&o.Portals, "portal", nil, "also use a gateway at `HOST:PORT`, such as one that listens on 0.0.0.0; can be repeated")
	completeFlags(c, withFileSystems, "fs")
	return c
}

// checkAttach validates the flags of "host attach" before anything is bound, and sets o.Mount.
func checkAttach(o *hostcmd.AttachOptions, mount host.Mount) (err error) {
	for _, p := range o.Portals {
		if configs.Listen("portal", p) != nil || configs.Wildcard(p) {
			return fmt.Errorf("--portal %q: expected HOST:PORT, such as 192.0.2.31:3260", p)
		}
	}
	if mount.Dir == "" {
		if mount.Type != "" || len(mount.Options) > 0 {
			return errors.New("--fs and --mount-options require --mount DIR")
		}
		return nil
	}
	if o.Guest {
		return errors.New("--guest leaves the volume's content to a virtual machine, so it cannot be combined with --mount")
	}
	if mount.Dir, err = filepath.Abs(mount.Dir); err != nil {
		return err
	}
	o.Mount = &mount
	mount.Format = mount.Type != ""
	return mount.Validate(o.Shared)
}

func explainAttach(err error, volume string) error {
	switch {
	case errors.Is(err, host.ErrStale):
		return fmt.Errorf("%w\nTo discard its unwritten data: ashlar host detach %s --force", err, volume)
	case errors.Is(err, host.ErrBlank):
		return fmt.Errorf("%w: to create one, specify --fs ext4 or --fs xfs, without the mount option ro", err)
	case errors.Is(err, host.ErrNoPath):
		return fmt.Errorf("%w\nSee \"ashlar gateway list\". If this host reaches a gateway at another address, specify --portal HOST:PORT", err)
	}
	return err
}

// startService makes sure that the attachments are repaired from now on, or says what is missing.
func (f *hostFlags) startService(ctx context.Context, inv *invocation, a *host.Attachment) {
	started := false
	watch := "ashlar host repair --watch"
	if f.stateDir == hostcmd.DefaultStateDir {
		var err error
		if started, err = systemd.StartHostUnit(ctx); err != nil {
			inv.Err.Note("%s was not started: %v", systemd.HostUnit, err)
		}
	} else {
		watch += " --state-dir " + f.stateDir
	}
	if !started && a.Persistent && (a.MountPoint != "" || a.Guest) {
		inv.Err.Note("%s does not manage this attachment. To restore it after a reboot, run this at boot: %s", systemd.HostUnit, watch)
	}
}

func hostDetach() *cobra.Command {
	var f hostFlags
	var force bool
	c := newCommand("detach VOLUME", "Unmount a volume, remove its device from this host, and unbind it", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			h, _, err := f.open(inv, noteLog(inv))
			if err != nil {
				return err
			}
			out, err := h.Detach(ctx, args[0], force)
			if errors.Is(err, host.ErrInUse) && !force {
				return fmt.Errorf("%w\nStop using it, or specify --force, which can lose unwritten data", err)
			} else if err != nil {
				return err
			}
			if !out.Unbound {
				inv.Err.Note("volume %s was not unbound: %s\nTo unbind it later: ashlar volume unbind %[1]s --from %[3]s", out.Volume, out.UnbindError, out.Host)
			}
			return inv.Print(out, func(w io.Writer) { writeRow(w, "volume "+out.Volume+" detached") })
		})
	c.Long = c.Short + `.

VOLUME can also be the device or the mount point. The command refuses a device
that is open, or mounted elsewhere than by "ashlar host attach".

It also works when the cluster is gone. If no path is up for 10 s, unwritten
data is discarded. If no metaserver responds, the volume stays bound to this
host until the command is repeated.`
	c.Example = "  ashlar host detach db"
	c.Annotations = map[string]string{credentialsOptional: "yes"}
	f.add(c)
	c.Flags().BoolVar(&force, "force", false, "detach a device that is in use; its users get I/O errors")
	return c
}

// noteLog returns a logger that prints warnings on stderr.
func noteLog(inv *invocation) *zap.Logger {
	encoder := zapcore.NewConsoleEncoder(zapcore.EncoderConfig{MessageKey: "message"})
	return zap.New(zapcore.NewCore(encoder, zapcore.AddSync(inv.Err), zap.WarnLevel))
}

func hostList() *cobra.Command {
	var f hostFlags
	c := newLocalCommand("list", "List the volumes that are attached to this host, with their paths", cobra.NoArgs,
		func(_ context.Context, inv *invocation, _ []string) error {
			m, err := host.New(host.Options{StateDir: f.stateDir})
			if err != nil {
				return err
			}
			all, err := m.List()
			if errors.Is(err, fs.ErrPermission) {
				return fmt.Errorf("%w: run this command as root", err)
			} else if err != nil {
				return err
			}
			if len(all) == 0 {
				defer inv.Err.Note("No volume is attached to this host. To list the cluster's hosts: ashlar target hosts")
			}
			return inv.Print(all, func(w io.Writer) { writeAttachments(w, all) })
		})
	c.Long = c.Short + `.

"ashlar target hosts" lists all hosts of the cluster.`
	c.Example = "  ashlar host list -o json"
	f.addStateDir(c)
	return c
}

func writeAttachments(w io.Writer, all []*host.Attachment) {
	writeRow(w, "VOLUME", "DEVICE", "SIZE", "PATHS UP", "MOUNTED AT", "PERSISTENT", "STATE")
	for _, a := range all {
		state := string(a.State)
		if a.Problem != "" {
			state += ": " + a.Problem
		}
		up := slices.DeleteFunc(slices.Clone(a.Paths), func(p host.Path) bool { return !p.Up })
		writeRow(w, a.Name, format.OrDash(a.Device), format.Size(a.Size), fmt.Sprintf("%d/%d", len(up), len(a.Paths)),
			format.List(a.Mounts), format.YesNo(a.Persistent), state)
	}
}

// repairedOut is the result of repairing one volume, in JSON.
type repairedOut struct {
	Volume  string   `json:"volume"`
	NAA     string   `json:"naa"`
	Actions []string `json:"actions"`
	Error   string   `json:"error"`
}

func hostRepair() *cobra.Command {
	var f hostFlags
	var watch bool
	c := newCommand("repair [VOLUME]", "Add missing paths, apply a new size, and clean up after a crash or reboot", cobra.MaximumNArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			if watch && len(args) > 0 {
				return errors.New("--watch repairs all volumes: omit VOLUME")
			}
			if watch {
				return f.watch(ctx, inv)
			}
			ctx, cancel := context.WithTimeout(ctx, inv.Timeout)
			defer cancel()
			reports, err := f.repair(ctx, inv, args)
			if err != nil {
				return err
			}
			return inv.printRepairs(reports)
		})
	c.Long = c.Short + `.

The command logs in to gateways that are new or back, restores persistent
attachments after a reboot, and removes what interrupted commands have left.
After "ashlar volume resize", it grows the paths, the device, and a file system
that "ashlar host attach" has mounted. It needs no token.

The service ` + systemd.HostUnit + ` runs it with --watch, which does not look for
new sizes.`
	c.Example = `  ashlar host repair
  ashlar volume resize db --size 200G && ashlar host repair db`
	markLongRunning(c)
	c.Annotations[credentialsOptional] = "yes"
	c.Flags().Lookup("timeout").Usage = "without --watch: give up after `DURATION`, such as 15s or 2m"
	setDefaultTimeout(c, hostTimeout)
	f.addStateDir(c)
	c.Flags().BoolVar(&watch, "watch", false, "keep running, and repair every 30 s")
	return c
}

func (f *hostFlags) repair(ctx context.Context, inv *invocation, args []string) (reports []host.Report, err error) {
	h, m, err := f.open(inv, noteLog(inv))
	if err != nil {
		return nil, err
	}
	if len(args) == 0 {
		if reports, err = m.Reconcile(ctx); err != nil {
			return nil, err
		}
	} else {
		a, err := h.Find(ctx, args[0])
		if err != nil {
			return nil, err
		}
		reports = []host.Report{m.Repair(ctx, a.NAA)}
		if a.State == "" && len(reports[0].Actions) == 0 && reports[0].Err == nil {
			return nil, fmt.Errorf("volume %s is not attached to this host: run \"ashlar host attach %[1]s\"", a.Name)
		}
	}
	for i := range reports {
		r := &reports[i]
		before, _ := m.Show(r.NAA)
		if r.Err != nil || before == nil || before.State == host.Attaching || before.State == host.Detaching {
			continue
		}
		after, err := m.Resize(ctx, r.NAA, 0)
		r.Err = err
		if err == nil && after.Size != before.Size {
			r.Actions = append(r.Actions, "resized it to "+format.Size(after.Size))
		}
		if err == nil && after.State != host.Healthy {
			r.Err = fmt.Errorf("volume %s is %s: %s", after.Name, after.State, after.Problem)
		}
	}
	return reports, nil
}

// printRepairs prints the reports, and fails if a volume is not healthy.
func (inv *invocation) printRepairs(reports []host.Report) error {
	out := []repairedOut{}
	var errs []error
	for _, r := range reports {
		o := repairedOut{Volume: r.Name, NAA: r.NAA, Actions: orEmpty(r.Actions)}
		if r.Err != nil {
			o.Error = r.Err.Error()
			errs = append(errs, r.Err)
		}
		out = append(out, o)
	}
	return errors.Join(append(errs, inv.Print(out, func(w io.Writer) {
		for _, o := range out {
			for _, action := range o.Actions {
				writeRow(w, o.Volume+": "+action)
			}
		}
		if len(errs) == 0 && !slices.ContainsFunc(out, func(o repairedOut) bool { return len(o.Actions) > 0 }) {
			writeRow(w, "nothing to repair")
		}
	}))...)
}

func (f *hostFlags) watch(ctx context.Context, inv *invocation) error {
	inv.Err.Stop()
	config := zap.NewProductionEncoderConfig()
	config.EncodeTime = zapcore.ISO8601TimeEncoder
	encoder := zapcore.NewConsoleEncoder(config)
	if inv.JSON {
		encoder = zapcore.NewJSONEncoder(config)
	}
	_, m, err := f.open(inv, zap.New(zapcore.NewCore(encoder, zapcore.Lock(zapcore.AddSync(inv.Out)), zap.InfoLevel)))
	if err != nil {
		return err
	}
	ready := func() { _ = systemd.Notify("READY=1") } // the next pass sends it again
	defer time.AfterFunc(bootTimeout, ready).Stop()
	m.Watch(ctx, ready)
	return nil
}
