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

	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/systemd"
	"github.com/ashlar-storage/ashlar/internal/atomicfile"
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

func checkUnits(found []*handStarted) error {
	for _, d := range found {
		if d.unit == systemd.Unit {
			return fmt.Errorf("%s has the name of the package's unit: rename your unit, and restart the daemon", d)
		}
	}
	return nil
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
	_, _ = systemctl(ctx, "disable", "--", unit) // a generated or transient unit refuses, and is fenced anyway
	_, err := systemctl(ctx, "stop", "--", unit)
	return err
}

// adaptUnit gives the service the user and the directories of the daemons, and enables it. It starts at a boot only if
// machine.yaml exists.
func (r *run) adaptUnit(ctx context.Context, cfg *machine.Config, found []*handStarted) error {
	if !r.service.Systemd {
		return nil
	}
	var disks []string
	for _, d := range cfg.Disks {
		disks = append(disks, d.Dir)
	}
	if err := cmp.Or(systemd.SetDropIn(ctx, systemd.Unit, adoptedDropIn, adoptedSettings(found)), systemd.SetDisks(ctx, disks)); err != nil {
		return err
	}
	if _, err := systemctl(ctx, "enable", systemd.Unit); err != nil {
		return err
	}
	return atomicfile.SyncDir("/etc/systemd/system/multi-user.target.wants")
}

// adoptedSettings returns the drop-in with which the service can use the daemons' files as they are.
func adoptedSettings(found []*handStarted) string {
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
	quote := strings.NewReplacer(`\`, `\\`, `"`, `\"`, "%", "%%")
	for _, d := range found {
		dirs, files := d.paths()
		for i, path := range append(dirs, files...) {
			if target, err := filepath.EvalSymlinks(path); err == nil {
				path = target
			}
			below := func(dirs ...string) bool {
				return slices.ContainsFunc(dirs, func(dir string) bool { return strings.HasPrefix(path+"/", dir+"/") })
			}
			switch {
			case below("/home", "/root", "/run/user"):
				add("ProtectHome=read-only")
			case below("/tmp", "/var/tmp"):
				add("PrivateTmp=no")
			}
			if disk := i == 0 && d.role.Name == "chunkserver"; i < len(dirs) && !disk && !below(machine.DefaultDir) {
				add(`ReadWritePaths="-` + quote.Replace(path) + `"`)
			}
		}
	}
	return strings.Join(lines, "\n") + "\n"
}

// userName returns the name of a user, or its number if it has none.
func userName(uid int) string {
	if u, err := user.LookupId(strconv.Itoa(uid)); err == nil {
		return u.Username
	}
	return strconv.Itoa(uid)
}
