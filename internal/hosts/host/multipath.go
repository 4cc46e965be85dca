package host

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

// MultipathConfigFile is written if multipathd has no settings for our devices.
const MultipathConfigFile = "/etc/multipath/conf.d/ashlar.conf"

// MultipathConfig is the text of MultipathConfigFile. It uses one gateway at a time, and queues I/O while there is none.
// With one path in use the selector makes no difference, but Talos lacks the default one. A path that returns is used only
// if its LUN still has the same volume. From version 0.9.6 on, multipathd replaces the grouping policy of an ALUA device: by
// default it groups all gateways that are not optimized, and with detect_pgpolicy_use_tpg only the paths to one gateway.
const MultipathConfig = `# Written by ashlar, because multipathd had no device section for its volumes. Your changes are kept.
devices {
	device {
		vendor "ASHLAR"
		product "VOL"
		prio alua
		path_grouping_policy failover
		path_selector "round-robin 0"
		path_checker tur
		failback immediate
		no_path_retry queue
		user_friendly_names no
		recheck_wwid yes
		detect_pgpolicy_use_tpg yes
	}
}
`

// MultipathNewKeywords are the keywords in MultipathConfig of which an older multipathd complains, separated by spaces.
// They are written only if "multipathd show config" lists them.
const MultipathNewKeywords = "recheck_wwid detect_pgpolicy_use_tpg"

// withKeywordsOf returns text without the lines that have a new keyword which config lacks.
func withKeywordsOf(config, text string) string {
	lines := slices.Collect(strings.Lines(text))
	for keyword := range strings.FieldsSeq(MultipathNewKeywords) {
		if !strings.Contains(config, keyword) {
			lines = slices.DeleteFunc(lines, func(line string) bool { return strings.Contains(line, keyword+" yes") })
		}
	}
	return strings.Join(lines, "")
}

// outdatedConfig reports whether a file differs from text in new keywords, and otherwise only in white space. So it is
// unchanged since it was written for another multipathd, or with other settings.
func outdatedConfig(file, text string) bool {
	same := func(a, b string) bool { return slices.Equal(strings.Fields(a), strings.Fields(b)) }
	return !same(file, text) && same(withKeywordsOf("", file), withKeywordsOf("", text))
}

var ourDeviceSection = regexp.MustCompile(`(?m)^\s*vendor\s+"?\^?ASHLAR`)

// tool runs a program in the namespaces of multipathd.
func (m *Manager) tool(ctx context.Context, args ...string) (string, error) {
	return m.sys.run(ctx, command{in: multipathd, args: args, timeout: toolTimeout})
}

// ask sends a command to multipathd. The client gives up after a few seconds if the daemon is busy.
func (m *Manager) ask(ctx context.Context, args ...string) (out string, err error) {
	late := await(ctx, toolTimeout, "multipathd", func() bool {
		out, err = m.tool(ctx, append([]string{"multipathd"}, args...)...)
		var exit *exitError
		if first, _, _ := strings.Cut(out, "\n"); err == nil && (first == "fail" || first == "timeout") { // older versions exit with 0
			err = &exitError{"multipathd", 1, strings.TrimSpace(out)}
		}
		return !errors.As(err, &exit) || !strings.Contains(exit.text, "timeout") && !strings.Contains(exit.text, "receiving packet")
	})
	if err != nil {
		return "", fmt.Errorf("multipathd %s: %w", strings.Join(args, " "), errors.Join(err, late))
	}
	return out, nil
}

// configureMultipath makes sure that multipathd has settings for our devices.
func (v *volume) configureMultipath(ctx context.Context) error {
	config, err := v.ask(ctx, "show", "config")
	if err != nil {
		return err
	}
	configured := ourDeviceSection.MatchString(config)
	root, err := v.sys.files(ctx, multipathd)
	if err != nil {
		return err
	}
	file := root + MultipathConfigFile
	text := withKeywordsOf(config, MultipathConfig)
	outdated := outdatedConfig(readText(file), text)
	if configured && !outdated {
		return nil
	}
	if outdated || !exists(file) {
		if err = os.MkdirAll(filepath.Dir(file), 0o755); err == nil {
			err = atomicfile.WriteVia(file+"."+v.NAA, file, []byte(text), 0o644)
		}
		if err != nil && configured { // the old settings work
			v.log.Warn(fmt.Sprintf("cannot update the settings of multipathd: %v", err))
			return nil
		}
		if err != nil {
			return fmt.Errorf("%w\nAdd this to the configuration of multipathd:\n%s", err, text)
		}
	}
	if _, err := v.ask(ctx, "reconfigure"); err != nil {
		return err
	}
	return await(ctx, deviceTimeout, "multipathd to read a device section for the vendor ASHLAR from "+MultipathConfigFile, func() bool {
		config, _ := v.ask(ctx, "show", "config")
		return ourDeviceSection.MatchString(config)
	})
}

// claim prepares multipathd for the volume. It precedes the login, so that udev keeps other programs away from the paths
// and multipathd accepts a single one.
func (v *volume) claim(ctx context.Context) error {
	if err := v.configureMultipath(ctx); err != nil {
		return err
	}
	return v.editWWIDs(ctx, "-a")
}

// editWWIDs adds the volume to multipath's list of WWIDs (-a), or removes it (-w).
func (v *volume) editWWIDs(ctx context.Context, flag string) error {
	_, err := v.tool(ctx, "multipath", flag, wwid(v.NAA))
	return err
}

// multipath returns the volume's multipath device, or nil.
func (v *volume) multipath() *device { return v.multipathDevice(v.devices(), v.NAA) }

// foreignDisk returns a path of d that is not one of our sessions, or "".
func (v *volume) foreignDisk(d *device) string {
	if d == nil {
		return ""
	}
	own := v.own()
	for _, disk := range d.disks {
		if !slices.ContainsFunc(own, func(s session) bool { return s.disk == disk }) && exists(v.block(disk), "device") {
			return disk
		}
	}
	return ""
}

// assemble returns the multipath device, once it has all usable paths. multipathd normally does that by itself.
func (v *volume) assemble(ctx context.Context) (*device, error) {
	if d := v.multipath(); d != nil && slices.ContainsFunc(v.own(), func(s session) bool { return v.usable(s) && s.size != d.size }) {
		if err := v.resizeDevice(ctx, 0); err != nil { // multipathd refuses a path of another size
			return nil, err
		}
	}
	var d *device
	var asked error
	next := time.Now().Add(udevTimeout)
	patience := deviceTimeout
	if v.multipath() == nil {
		patience = toolTimeout // udev is slow on a busy host
	}
	err := await(ctx, patience, "the multipath device of volume "+v.Name, func() bool {
		d = v.multipath()
		missing := slices.DeleteFunc(v.own(), func(s session) bool { return !v.usable(s) || d != nil && slices.Contains(d.disks, s.disk) })
		if d != nil && len(missing) == 0 {
			return v.ready(d)
		}
		if time.Now().After(next) {
			asked = v.askForPaths(ctx, missing)
			next = time.Now().Add(2 * udevTimeout)
		}
		return errors.Is(asked, ErrMissing)
	})
	switch {
	case errors.Is(asked, ErrMissing):
		return nil, asked
	case err == nil || ctx.Err() != nil:
		return d, err
	case d != nil && v.ready(d): // a path is missing, which Show reports
		return d, nil
	case d != nil:
		return nil, fmt.Errorf("%s did not appear: is udev running? A container needs the host's /dev", d.path())
	}
	return nil, errors.Join(fmt.Errorf("multipathd did not create a device for volume %s: check that its configuration does not blacklist "+
		`the WWID %s or its disks ("multipathd show blacklist"), and that no other program uses them`, v.Name, wwid(v.NAA)), asked)
}

func (v *volume) ready(d *device) bool {
	return d.size > 0 && readText(v.block(d.kernel), "dm/suspended") == "0" && v.sys.deviceNumber(v.root+d.path()) == d.number
}

func (v *volume) askForPaths(ctx context.Context, missing []session) error {
	errs := []error{v.editWWIDs(ctx, "-a")}
	for _, s := range missing {
		_, err := v.ask(ctx, "add", "path", s.disk)
		errs = append(errs, err)
	}
	if v.multipath() == nil {
		_, err := v.ask(ctx, "add", "map", wwid(v.NAA))
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// resizeDevice rescans each path, and then gives the multipath device their size, which must be at least size.
func (v *volume) resizeDevice(ctx context.Context, size uint64) error {
	var own, up []session
	var rescanned error
	err := await(ctx, deviceTimeout, fmt.Sprintf("all paths of volume %s to report one size of at least %d bytes", v.Name, size), func() bool {
		for _, s := range v.own() {
			if v.usable(s) && rescanned == nil {
				rescanned = v.rescan(ctx, s.disk)
			}
		}
		own = v.own()
		up = slices.DeleteFunc(slices.Clone(own), func(s session) bool { return !v.usable(s) })
		return rescanned != nil || !slices.ContainsFunc(up, func(s session) bool { return s.size < size || s.size != up[0].size })
	})
	d := v.multipath()
	switch {
	case err != nil || rescanned != nil:
		return errors.Join(err, rescanned)
	case len(up) == 0 || d == nil:
		return errorf(ErrNoPath, "volume %s has no path", v.Name)
	case d.size == up[0].size:
		return nil
	case d.size > up[0].size:
		return errorf(ErrConflict, "volume %s has become smaller than %s: detach it and attach it again", v.Name, d.path())
	}
	// The kernel refuses a device that is larger than one of its paths. connect adds them again when they are back.
	if err := v.dropPaths(ctx, slices.DeleteFunc(own, v.usable), "is down and has the old size"); err != nil {
		return err
	}
	var asked error
	err = await(ctx, deviceTimeout, "the new size of "+d.path(), func() bool {
		_, asked = v.ask(ctx, "resize", "map", d.name) // it fails until multipathd has seen the paths go
		return v.blockSize(d.kernel) >= up[0].size || errors.Is(asked, ErrMissing)
	})
	if v.blockSize(d.kernel) < up[0].size {
		return errors.Join(err, asked)
	}
	v.did("resized the device to %d bytes", up[0].size)
	return nil
}

func (v *volume) rescan(ctx context.Context, disk string) error {
	ctx, cancel := context.WithTimeout(ctx, deviceTimeout)
	defer cancel()
	file := v.block(disk) + "/device/rescan"
	_, err := bounded(ctx, "the rescan of "+disk, func() (any, error) { return nil, os.WriteFile(file, []byte("1"), 0o200) })
	return err
}

// disableQueueing fails the I/O that waits for a path, until multipathd adds or removes a path.
func (v *volume) disableQueueing(ctx context.Context, d *device) error {
	v.NoQueue = true
	if v.known {
		if err := v.saveUnlessFull(); err != nil {
			return err
		}
	}
	if _, err := v.ask(ctx, "disablequeueing", "map", d.name); err == nil {
		return nil
	}
	_, err := v.dmsetup(ctx, "message", d.name, "0", "fail_if_no_path")
	return err
}

func (v *volume) restoreQueueing(ctx context.Context, d *device) error {
	if !v.NoQueue {
		return nil
	}
	if _, err := v.ask(ctx, "restorequeueing", "map", d.name); err != nil {
		return err
	}
	v.NoQueue = false
	if !v.known {
		return nil
	}
	return v.save()
}

// unblocked runs f, which may wait for I/O and must not use the record. If the device has no path for pathGrace,
// queueing is disabled, so that f returns.
func (v *volume) unblocked(ctx context.Context, d *device, f func() error) error {
	watching, stop := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		for seen := time.Now(); wait.Sleep(watching, pollMax) == nil; {
			if slices.ContainsFunc(v.own(), v.usable) {
				seen = time.Now()
			} else if time.Since(seen) >= pathGrace && v.disableQueueing(ctx, d) == nil {
				v.log.Warn("no path to volume " + v.Name + " is up, so its unwritten data is discarded")
				return
			}
		}
	})
	defer wg.Wait()
	defer stop()
	return f()
}

// dmsetup runs that tool. Unlike multipath, it also works without multipathd. On Talos, neither daemon has it, so ours is
// the last choice. That one must not wait for udev, whose semaphore may be in another IPC namespace.
func (m *Manager) dmsetup(ctx context.Context, args ...string) (string, error) {
	for _, d := range []*daemon{multipathd, iscsid} {
		out, err := m.sys.run(ctx, command{in: d, args: append([]string{"dmsetup"}, args...), timeout: toolTimeout})
		if !errors.Is(err, ErrMissing) {
			return out, err
		}
	}
	return m.sys.run(ctx, command{args: slices.Concat([]string{"dmsetup"}, args, []string{"--noudevsync"}), timeout: toolTimeout})
}

// user describes what uses a device or its partitions, apart from the mounts that we can see. It returns "" for nothing.
func (v *volume) user(ctx context.Context, d *device) (string, error) {
	partitions, others := v.holders(d)
	if len(others) > 0 {
		return "the device " + others[0].name + ` is built on it (for LVM, run "vgchange -an GROUP" on this host)`, nil
	}
	for _, p := range partitions {
		if user, err := v.user(ctx, p); user != "" || err != nil {
			return user, err
		}
	}
	open, err := v.dmsetup(ctx, "info", "-c", "--noheadings", "-o", "open", d.name)
	if !exists(v.block(d.kernel)) {
		return "", nil
	}
	if err != nil || strings.TrimSpace(open) == fmt.Sprint(len(partitions)) {
		return "", err
	}
	return fmt.Sprintf(`a process has it open, or it is mounted in another namespace (see "fuser -vm %s")`, d.path()), nil
}

// checkUnused returns ErrInUse if a device stays open. udev opens it briefly after each change.
func (v *volume) checkUnused(ctx context.Context, d *device) error {
	var user string
	var err error
	patience := udevTimeout
	if !slices.ContainsFunc(v.own(), v.usable) {
		patience += pathGrace // udev's read is queued until then
	}
	late := await(ctx, patience, "the device to be closed", func() bool {
		user, err = v.user(ctx, d)
		return user == ""
	})
	if late != nil && ctx.Err() == nil {
		return errorf(ErrInUse, "volume %s is in use: %s", v.Name, user)
	}
	return errors.Join(err, late)
}

// removeDevice removes the multipath device and its partitions. With force, a device that is open fails all I/O from now
// on, and goes when it is closed.
func (v *volume) removeDevice(ctx context.Context, force bool) error {
	var failed error
	patience := deviceTimeout
	if force {
		patience = 0
	}
	late := await(ctx, patience, "the removal of the multipath device", func() bool {
		d := v.multipath()
		if d == nil {
			return true
		}
		if _, failed = v.tool(ctx, "multipath", "-f", d.name); errors.Is(failed, ErrMissing) {
			failed = v.removeTable(ctx, d)
		}
		return v.multipath() == nil
	})
	d := v.multipath()
	if d == nil {
		return nil
	}
	if !force || ctx.Err() != nil {
		return errors.Join(late, failed)
	}
	if err := v.disableQueueing(ctx, d); err != nil && len(d.disks) > 0 { // a failed "multipath -f" may have enabled it
		return err
	}
	if err := v.logout(ctx, v.own()); err != nil { // so that no command is in flight when the table is replaced
		return err
	}
	if err := v.awaitPathRemoval(ctx, d); err != nil {
		v.log.Warn(fmt.Sprintf(`%v. If a process hangs on the device, run "dmsetup remove --force --deferred %s"`, err, d.name))
	}
	return v.removeTable(ctx, d, "--force", "--deferred")
}

// awaitPathRemoval waits until multipathd has removed the paths of d after a logout. For each path it loads a new table,
// with queueing enabled again. Until then, neither disableQueueing nor an error table lasts.
func (v *volume) awaitPathRemoval(ctx context.Context, d *device) error {
	var failed error
	late := await(ctx, toolTimeout, "multipathd to remove the paths of "+d.path(), func() bool {
		var maps string
		maps, failed = v.ask(ctx, "show", "paths", "format", "%m")
		if failed != nil {
			return errors.Is(failed, ErrMissing)
		}
		return !slices.Contains(strings.Fields(maps), d.name)
	})
	if late != nil {
		return errors.Join(late, failed)
	}
	return nil
}

func (v *volume) removeTable(ctx context.Context, d *device, flags ...string) error {
	partitions, _ := v.holders(d)
	for _, p := range append(partitions, d) {
		if _, err := v.dmsetup(ctx, slices.Concat([]string{"remove"}, flags, []string{p.name})...); err != nil && exists(v.block(p.kernel)) {
			return err
		}
	}
	return nil
}
