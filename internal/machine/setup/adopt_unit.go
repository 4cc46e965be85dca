package setup

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/systemd"
)

// adoptedDropIn is the name of the drop-ins that an adoption writes.
const adoptedDropIn = "ashlar-adopted.conf"

// unitOf returns the system service that exists only to run a process, or the empty string. Such a service has no other
// process but a wrapper, unlike cron or a login session.
func unitOf(pid, parent int) string {
	text, _ := os.ReadFile(procFile(pid, "cgroup")) // it may have exited
	for line := range strings.Lines(string(text)) {
		_, group, _ := strings.Cut(strings.TrimSpace(line), ":/")
		root := "/sys/fs/cgroup"
		if strings.Contains(line, ":name=systemd:") {
			root += "/systemd"
		}
		members, err := os.ReadFile(filepath.Join(root, group, "cgroup.procs"))
		if err != nil || !strings.HasPrefix(group, "system.slice/") || !strings.HasSuffix(group, ".service") {
			continue
		}
		wrapped := slices.Contains([]string{"sh", "bash", "dash", "runuser", "su", "sudo"}, procName(parent))
		other := func(member string) bool {
			return member != strconv.Itoa(pid) && (!wrapped || member != strconv.Itoa(parent))
		}
		if unit := filepath.Base(group); unit != "rc-local.service" && !slices.ContainsFunc(strings.Fields(string(members)), other) {
			return unit
		}
	}
	return ""
}

// checkUnits finds what would keep the service from taking over, before anything is changed.
func (r *run) checkUnits(found []*handStarted) error {
	for _, d := range found {
		if d.unit == systemd.Unit {
			return fmt.Errorf("%s has the name of the package's unit: rename your unit, and restart the daemon", d)
		}
	}
	if !r.service.Systemd {
		return nil
	}
	_, err := adoptedSettings(found)
	return err
}

// fenceUnits keeps the daemons' units from starting once machine.yaml exists. Disabling them would not suffice, because another
// unit may want them.
func fenceUnits(ctx context.Context, found []*handStarted) error {
	text := fmt.Sprintf("# Written by \"ashlar setup --adopt\": %s runs this daemon now, so this unit can be removed.\n[Unit]\nConditionPathExists=!%s\n",
		systemd.Unit, machine.DefaultFile)
	for _, d := range found {
		if d.unit == "" {
			continue
		}
		if err := systemd.SetDropIn(ctx, d.unit, adoptedDropIn, text); err != nil {
			return err
		}
	}
	return nil
}

func stopUnit(ctx context.Context, unit string) error {
	_, _ = systemd.Systemctl(ctx, "disable", "--", unit) // a generated or transient unit refuses, and is fenced anyway
	_, err := systemd.Systemctl(ctx, "stop", "--", unit)
	return err
}

// adaptUnit gives the service the user and the directories of the daemons, and enables it. It starts at a boot only if
// machine.yaml exists.
func (r *run) adaptUnit(ctx context.Context, cfg *machine.Config, found []*handStarted) error {
	if !r.service.Systemd {
		return nil
	}
	settings, err := adoptedSettings(found)
	if err != nil {
		return err
	}
	if err := cmp.Or(systemd.SetDropIn(ctx, systemd.Unit, adoptedDropIn, settings), systemd.SetDisks(ctx, DiskDirs(cfg))); err != nil {
		return err
	}
	if _, err := systemd.Systemctl(ctx, "enable", systemd.Unit); err != nil {
		return err
	}
	return atomicfile.SyncDir("/etc/systemd/system/multi-user.target.wants")
}

// adoptedSettings returns the drop-in with which the service can use the daemons' files as they are.
func adoptedSettings(found []*handStarted) (string, error) {
	owner := found[0].owner
	lines := []string{
		"# Written by \"ashlar setup --adopt\": the user and the files of the daemons that were started by hand.", "[Service]",
		"User=" + userName(owner.UID), "Group=" + strconv.Itoa(owner.GID),
	}
	add := func(line string) {
		if !slices.Contains(lines, line) {
			lines = append(lines, line)
		}
	}
	if owner.UID == 0 { // root has used files of other users
		add("CapabilityBoundingSet=CAP_DAC_OVERRIDE CAP_CHOWN CAP_FOWNER")
	}
	reveal := func(path string) {
		below := func(dirs ...string) bool {
			return slices.ContainsFunc(dirs, func(dir string) bool { return blockdev.Within(path, dir) })
		}
		switch {
		case below("/home", "/root", "/run/user"):
			add("ProtectHome=read-only")
		case below("/tmp", "/var/tmp"):
			add("PrivateTmp=no")
		}
	}
	for _, d := range found {
		dirs, files := d.paths()
		for i, dir := range dirs {
			resolved, line, err := systemd.WritableDir(dir)
			if err != nil {
				return "", fmt.Errorf("%s: %w", d, err)
			}
			reveal(resolved)
			if disk := i == 0 && d.role.Name == "chunkserver"; !disk && !blockdev.Within(resolved, machine.DefaultDir) {
				add(line)
			}
		}
		for _, file := range files {
			reveal(blockdev.Resolve(file))
		}
	}
	return strings.Join(lines, "\n") + "\n", nil
}

// userName returns the name of a user, or its number if it has none.
func userName(uid int) string {
	if u, err := user.LookupId(strconv.Itoa(uid)); err == nil {
		return u.Username
	}
	return strconv.Itoa(uid)
}
