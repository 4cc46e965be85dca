package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
)

// Each volume has an iface record of open-iscsi, which gives its sessions their initiator name and marks them as ours.
//
// A discovery without -I binds the targets that it finds to every iface record with the transport tcp, and uses the iface
// "default" only if there is none. So our iface records name no transport. Discovery skips them, and the node records that
// we create from them get tcp by default. We cannot do without the record: iscsiadm refuses to log out of a session by its
// number, or to rescan it, if its iface has none.
//
// An old record may name the transport (stored_old.go), so the sessions and node records of other targets may be bound to our iface. They
// stay as they are, and the iface record stays for as long as they need it.
const transportKey = "iface.transport_name"

// databaseDirs are the places at which distributions keep the records of open-iscsi.
var databaseDirs = []string{"/etc/iscsi", "/var/lib/iscsi", "/usr/local/etc/iscsi"}

// databases returns the databaseDirs as iscsid sees them, or as the host does if iscsid is not running.
func (m *Manager) databases() (databases []string) {
	root := cmp.Or(m.sys.running(iscsid), m.hostPath(""))
	for _, dir := range databaseDirs {
		databases = append(databases, root+dir)
	}
	return databases
}

// iface returns the name of the volume's iface record.
func (v *volume) iface() string { return v.ifacePrefix + v.NAA }

// isTargetOf reports whether a target is that of a volume. It needs no state file.
func isTargetOf(target, naa string) bool { return strings.HasSuffix(target, "."+naa) }

// hasSetting reports whether the text of a record gives a key a value.
func hasSetting(text, key, value string) bool {
	return slices.Contains(strings.Split(text, "\n"), key+" = "+value)
}

// writeRecord replaces a file in a database. The temporary file is outside the directories that iscsiadm reads.
func (v *volume) writeRecord(database, file, text string) error {
	return atomicfile.WriteVia(filepath.Join(database, "."+v.iface()), file, []byte(text), 0o600)
}

// createIface creates the iface record, unless it is complete. It writes the file, because iscsiadm would add a transport.
func (v *volume) createIface(ctx context.Context) error {
	databases := v.databases()
	for _, database := range databases {
		text := readText(database, "ifaces", v.iface())
		if text != "" && (v.Initiator == "" || hasSetting(text, "iface.initiatorname", v.Initiator)) {
			return nil
		}
	}
	if err := v.iscsiadm(ctx, "-m", "iface"); err != nil { // it creates the directory "ifaces" in its database
		return err
	}
	databases = slices.DeleteFunc(databases, func(database string) bool { return !exists(database, "ifaces") })
	if len(databases) == 0 {
		return errorf(ErrMissing, "the records of open-iscsi are in none of %s: make /var/lib/iscsi a relative symbolic link to their directory",
			strings.Join(databaseDirs, ", "))
	}
	text := withSettings("# Written by ashlar. It has no transport, so that the discovery of other targets does not use it.",
		[][2]string{{"iface.iscsi_ifacename", v.iface()}, {"iface.initiatorname", v.Initiator}})
	for _, database := range databases {
		if err := v.writeRecord(database, filepath.Join(database, "ifaces", v.iface()), text); err != nil {
			return err
		}
	}
	return nil
}

// otherTargets returns the targets that are not a volume's, but have a session or a node record with its iface.
func (m *Manager) otherTargets(databases []string, naa string) (targets []string) {
	iface := m.ifacePrefix + naa
	for _, s := range m.sessions() {
		if s.iface == iface {
			targets = append(targets, s.target)
		}
	}
	for _, database := range databases {
		for _, target := range listDir(database, "nodes") {
			if slices.ContainsFunc(nodeRecords(database, target), func(file string) bool { return isBoundTo(file, iface) }) {
				targets = append(targets, target)
			}
		}
	}
	targets = slices.DeleteFunc(targets, func(target string) bool { return isTargetOf(target, naa) })
	slices.Sort(targets)
	return slices.Compact(targets)
}

// outdatedIfaces returns the NAAs whose iface record has to be upgraded, or has neither a state file nor another target.
func (m *Manager) outdatedIfaces() (naas []string) {
	databases := m.databases()
	for _, database := range databases {
		for _, name := range listDir(database, "ifaces") {
			naa, ours := strings.CutPrefix(name, m.ifacePrefix)
			if !ours || !naaPattern.MatchString(naa) {
				continue
			}
			if usedByDiscovery(filepath.Join(database, "ifaces", name)) || !exists(m.stateFile(naa)) && len(m.otherTargets(databases, naa)) == 0 {
				naas = append(naas, naa)
			}
		}
	}
	return naas
}

// nodeRecords returns the files of all node records of a target.
func nodeRecords(database, target string) (files []string) {
	dir := filepath.Join(database, "nodes", target)
	_ = fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error { // records can vanish at any time
		if err == nil && !entry.IsDir() {
			files = append(files, filepath.Join(dir, name))
		}
		return nil
	})
	return files
}

func isBoundTo(file, iface string) bool {
	return hasSetting(readText(file), "iface.iscsi_ifacename", iface)
}

// ownTargets returns the volume's targets that have a directory in a database. There is usually one.
func (v *volume) ownTargets(database string) []string {
	return slices.DeleteFunc(listDir(database, "nodes"), func(target string) bool { return !isTargetOf(target, v.NAA) })
}

// ownRecords returns the volume's node records in a database, and those of its target that a crash has left empty.
func (v *volume) ownRecords(database string) (files []string) {
	for _, target := range v.ownTargets(database) {
		for _, file := range nodeRecords(database, target) {
			info, err := os.Stat(file)
			if err == nil && (info.Size() == 0 || isBoundTo(file, v.iface())) {
				files = append(files, file)
			}
		}
	}
	return files
}

// checkRecordIsFree fails if a new node record for a portal would replace somebody else's. A record that was not made by a
// discovery has only the target and the portal in its file name, and not the iface.
func (v *volume) checkRecordIsFree(portal string) error {
	address, port, _ := net.SplitHostPort(portal) // usablePortals has checked it
	for _, database := range v.databases() {
		file := filepath.Join(database, "nodes", v.Target, address+","+port)
		if readText(file) != "" && !isBoundTo(file, v.iface()) {
			return fmt.Errorf(`another login has a node record for it: if that is no longer needed, run "iscsiadm -m node -T %s -p %s -o delete"`,
				v.Target, portal)
		}
	}
	return nil
}

// settings returns the keys and values that the volume's node records need, whatever iscsid.conf says. An empty value
// unsets the key.
func (v *volume) settings() [][2]string {
	startup, method := "manual", "None"
	if v.Persistent && !v.Guest { // at boot, open-iscsi would log in before hideContent
		startup = "automatic"
	}
	if v.CHAP.User != "" {
		method = "CHAP"
	}
	return [][2]string{
		{"node.startup", startup},
		{"node.conn[0].startup", "manual"},
		{"node.leading_login", "No"},
		{"node.session.nr_sessions", "1"},
		{"node.session.scan", "auto"},
		{"node.session.initial_login_retry_max", "1"},   // a dead gateway must not hold up the boot
		{"node.session.timeo.replacement_timeout", "5"}, // fail over quickly: the multipath device queues
		{"node.conn[0].timeo.noop_out_interval", "2"},   // with the 5 s above, a silent path is given up after 9 s
		{"node.conn[0].timeo.noop_out_timeout", "2"},
		{"node.session.auth.authmethod", method},
		{"node.session.auth.username", v.CHAP.User},
		{"node.session.auth.password", v.CHAP.Secret},
		{"node.session.auth.username_in", v.CHAP.MutualUser},
		{"node.session.auth.password_in", v.CHAP.MutualSecret},
	}
}

// configureRecords applies the settings to all node records of the volume. It edits the files, because iscsiadm takes
// secrets only as arguments, which every user can see.
func (v *volume) configureRecords() error {
	for _, database := range v.databases() {
		for _, file := range v.ownRecords(database) {
			old := readText(file)
			if old == "" {
				_ = os.Remove(file) // iscsiadm creates it again
				continue
			}
			if text := withSettings(old, v.settings()); text != old+"\n" {
				if err := v.writeRecord(database, file, text); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// withSettings returns the text of a record with the settings at its end.
func withSettings(text string, settings [][2]string) string {
	const end = "# END RECORD"
	lines := slices.DeleteFunc(strings.Split(text, "\n"), func(line string) bool {
		return line == end || slices.ContainsFunc(settings, func(s [2]string) bool { return strings.HasPrefix(line, s[0]+" =") })
	})
	for _, s := range settings {
		if s[1] != "" {
			lines = append(lines, s[0]+" = "+s[1])
		}
	}
	return strings.Join(append(lines, end, ""), "\n")
}

// deleteRecords deletes the volume's node records, and its iface record unless another target needs it. It works without
// iscsid. "iscsiadm -m iface -o delete" would also delete the node records of the other targets.
func (v *volume) deleteRecords(ctx context.Context) error {
	databases := v.databases()
	needed := len(v.otherTargets(databases, v.NAA)) > 0
	for _, database := range databases {
		if v.Target != "" && len(v.ownRecords(database)) > 0 {
			// It also removes the links to them. It fails if a crash has damaged one, so the files are removed below.
			err := v.iscsiadm(ctx, "-m", "node", "-T", v.Target, "-I", v.iface(), "-o", "delete")
			if err != nil && ctx.Err() != nil {
				return err
			}
		}
		files := append(v.ownRecords(database), filepath.Join(database, "."+v.iface()))
		if !needed {
			files = append(files, filepath.Join(database, "ifaces", v.iface()))
		}
		for _, file := range files {
			if !exists(file) { // the database may be read-only
				continue
			}
			if err := os.Remove(file); err != nil {
				return err
			}
		}
		for _, target := range v.ownTargets(database) { // only empty directories are removed
			dir := filepath.Join(database, "nodes", target)
			for _, name := range append(listDir(dir), "") {
				_ = syscall.Rmdir(filepath.Join(dir, name))
			}
		}
	}
	if err := v.upgradeIface(); !errors.Is(err, syscall.ENOSPC) { // a full disk must not prevent a detach
		return err
	}
	return nil
}
