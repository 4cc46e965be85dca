package systemd

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
)

// disksFile is the drop-in that SetDisks writes.
const disksFile = "/etc/systemd/system/" + Unit + ".d/disks.conf"

// SetDisks makes the directories of all disks of the machine writable for the service, which sees the rest of the file
// system read-only. A running service is not restarted. SetDisks also makes the service start after the disks are
// mounted and stop before they are unmounted. It does nothing on a machine without the unit.
func SetDisks(ctx context.Context, dirs []string) error {
	if !HasUnit(ctx) {
		return nil
	}
	dirs, writable, err := writableDirs(dirs)
	if err != nil {
		return err
	}
	text := dropIn(dirs, writable, onNetwork(ctx, mountUnits(dirs)))
	if err := replaceFile(disksFile, text); err != nil {
		return err
	}
	if _, err := Systemctl(ctx, "daemon-reload"); err != nil {
		return err
	}
	pid, err := property(ctx, Unit, "MainPID")
	if err != nil || pid == "0" {
		return err
	}
	for _, dir := range dirs {
		if readOnly(dir) || !readOnly(filepath.Join("/proc", pid, "root", dir)) {
			continue
		}
		if _, err := Systemctl(ctx, "bind", Unit, dir); err != nil { // new in systemd 248
			return fmt.Errorf("%s is read-only for the running service (%w): run \"systemctl restart %s\", then repeat this command", dir, err, Unit)
		}
	}
	return nil
}

// writableDirs calls WritableDir for each directory.
func writableDirs(dirs []string) (resolved, lines []string, err error) {
	for _, dir := range dirs {
		target, line, err := WritableDir(dir)
		if err != nil {
			return nil, nil, err
		}
		resolved = append(resolved, target)
		lines = append(lines, line)
	}
	return resolved, lines, nil
}

// SetDropIn writes a drop-in for any unit, and makes systemd read it.
func SetDropIn(ctx context.Context, unit, name, text string) error {
	if err := replaceFile(filepath.Join("/etc/systemd/system", unit+".d", name), text); err != nil {
		return err
	}
	_, err := Systemctl(ctx, "daemon-reload")
	return err
}

// dropIn returns the content of disksFile. It only orders the service after the mounts and does not require them, so
// that a missing disk does not keep the other daemons from running.
func dropIn(dirs, writable []string, onNetwork bool) string {
	var b strings.Builder
	b.WriteString("# Written by \"ashlar setup\" and \"ashlar disk\". For your own settings, use \"systemctl edit ashlar\".\n[Unit]\n")
	for _, unit := range mountUnits(dirs) {
		fmt.Fprintf(&b, "After=%s\n", unit)
	}
	// A machine that attaches its own volumes must detach them before the service stops. If a disk is itself mounted
	// over the network, that order would be a cycle.
	if !onNetwork {
		b.WriteString("Before=open-iscsi.service iscsi.service remote-fs-pre.target\n")
	}
	b.WriteString("[Service]\n")
	for _, line := range writable {
		b.WriteString(line + "\n")
	}
	return b.String()
}

// mountUnits returns the names of the mount units that the directories may be on. systemd ignores those that do not
// exist.
func mountUnits(dirs []string) []string {
	var units []string
	for _, dir := range dirs {
		for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
			units = append(units, escapePath(dir)+".mount")
		}
	}
	slices.Sort(units)
	return slices.Compact(units)
}

// escapePath converts an absolute path as "systemd-escape --path" does.
func escapePath(path string) string {
	var b strings.Builder
	for i, c := range []byte(strings.TrimPrefix(path, "/")) {
		switch {
		case c == '/':
			b.WriteByte('-')
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9', c == '_', c == ':', c == '.' && i > 0:
			b.WriteByte(c)
		default:
			fmt.Fprintf(&b, `\x%02x`, c)
		}
	}
	return b.String()
}

// onNetwork reports whether systemd treats one of the mounts as a network file system.
func onNetwork(ctx context.Context, units []string) bool {
	return slices.ContainsFunc(units, func(unit string) bool {
		after, err := property(ctx, unit, "After")
		return err == nil && slices.Contains(strings.Fields(after), "remote-fs-pre.target")
	})
}

// readOnly reports whether a directory exists on a read-only mount.
func readOnly(dir string) bool {
	var fs unix.Statfs_t
	return unix.Statfs(dir, &fs) == nil && fs.Flags&unix.ST_RDONLY != 0
}

// replaceFile writes a file atomically and durably, and creates its directory if needed.
func replaceFile(path, text string) error {
	dir := filepath.Dir(path)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	if err := atomicfile.Write(path, []byte(text), 0o644); err != nil {
		return err
	}
	return atomicfile.SyncDir(filepath.Dir(dir))
}
