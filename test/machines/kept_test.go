//go:build e2e

package machines

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/kept"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

// keptSite is the number of an archive's subnet, and keptFiles are the directories that it has of each machine. keptKeyFile
// is the recovery key file of its primary cluster, and keptDiskImage the device that the standby's machine finds by its label.
const (
	keptSite      = 200
	keptFiles     = "etc/ashlar var/lib/ashlar srv/d1"
	keptKeyFile   = "recovery.key"
	keptDiskImage = "labeled-disk.img"
)

// installations are a cluster of three machines, and a standby site of one. They share the directory /srv/backup.
type installations struct {
	t        *testing.T
	dir      string
	machines []*machine
	// primary and standby are a machine of each cluster.
	primary, standby *machine
	// luns has the LUN of each volume of the host group.
	luns map[string]uint16
}

// keptManifest is what the release that wrote the archive has reported.
type keptManifest struct {
	// Logins has the login of the host that is bound to each volume.
	Logins map[string]wire.Login
	// Backup is the id of the first backup.
	Backup   string
	Listings []string

	// Release 0.3.0 has none of the following.
	LUNs       map[string]uint16
	Snapshots  map[string]keptSnapshot
	Passphrase string

	// Release 0.4.0 has none of the following, and no labeled disk.
	Level level.Level
	// OtherLogins is like Logins, for the volumes that keptContent does not describe.
	OtherLogins   map[string]wire.Login
	RepositoryKey string
}

// hasLevel7 reports whether the archive has what release 0.5.0 has added.
func (m keptManifest) hasLevel7() bool { return m.Level >= 7 }

// keptSnapshot has the arguments of keptContent for a snapshot.
type keptSnapshot struct {
	Volume string
	Writes int
}

// newInstallations turns the machines on. dir has the repository.
func newInstallations(t *testing.T, dir string) *installations {
	in := turnOn(t, keptSite, dir, "m1", "m2", "m3", "standby")
	in.standby = in.machines[3]
	return in
}

// turnOn turns machines on that share the repository in dir.
func turnOn(t *testing.T, number int, dir string, names ...string) *installations {
	s := newNumberedSite(t, number)
	in := &installations{t: t, dir: dir}
	e2e.Must(t, os.MkdirAll(filepath.Join(dir, "repository"), 0o700))
	for _, name := range names {
		m := s.add(name)
		m.run("mkdir /srv/backup && mount --bind " + filepath.Join(dir, "repository") + " /srv/backup")
		in.machines = append(in.machines, m)
	}
	in.primary = in.machines[0]
	return in
}

// listings returns the fields of both clusters' metadata that neither time nor a later release may change.
func (in *installations) listings() (lines []string) {
	for _, l := range []struct {
		on              *machine
		command, fields string
	}{
		{in.primary, "volume list", "id name state size_bytes naa serial created_unix_ms mapped_to bindings ranges labels limit"},
		{in.primary, "volume snapshot schedule", "volumes every_seconds keep backup_repository keep_backups"},
		{in.primary, "target list", "iqn name luns initiators"},
		{in.primary, "pool list", "name replicas overcommit_max"},
		{in.primary, "repository list", "name id url read_only added_unix_ms format"},
		{in.primary, "user list", "name role created_unix_ms expires_unix_ms has_password prefix quota_bytes"},
		{in.primary, "machine list", "id name roles joined_unix_ms"},
		{in.standby, "volume list", "id name state size_bytes naa serial"},
		{in.standby, "repository list", "name id url read_only added_unix_ms"},
		{in.standby, "standby list", "volumes repository cluster"},
	} {
		var rows []map[string]json.RawMessage
		l.on.runJSON("ashlar "+l.command, &rows)
		for i, row := range rows {
			for field := range strings.FieldsSeq(l.fields) {
				var value bytes.Buffer
				if row[field] != nil {
					e2e.Must(in.t, json.Compact(&value, row[field]))
					lines = append(lines, fmt.Sprintf("%s: %s: %d: %s = %s", l.on.name, l.command, i, field, &value))
				}
			}
		}
	}
	return lines
}

// keptVolumeBytes is the size of each volume, and keptPiece the size of a host's reads and writes.
const (
	keptVolumeBytes = 2 << 20
	keptPiece       = 64 << 10
)

// keptContent returns a volume's content after some writes. Write n fills every nth piece with its own text.
func keptContent(volume string, writes int) []byte {
	content := make([]byte, keptVolumeBytes)
	for n := 2; n < 2+writes; n++ {
		for at := 0; at < len(content); at += n * keptPiece {
			line := fmt.Sprintf("%-12s%8d%11d\n", volume, n, at)
			copy(content[at:], strings.Repeat(line, keptPiece/len(line)))
		}
	}
	return content
}

// keptDisk is a host's session with a volume of the primary cluster.
type keptDisk struct {
	*wire.Host
	t *testing.T
}

// open logs in to the primary cluster.
func (in *installations) open(login wire.Login, lun uint16) keptDisk {
	in.t.Helper()
	h, err := wire.Open(in.t.Context(), in.primary.portal(), login)
	e2e.Must(in.t, err)
	h.Timeout = hangGuard
	h.Multipath = true
	h.LUN = wire.LUN(lun)
	eventually(in.t, "the end of the unit attentions", func() error {
		r, err := h.Do(make([]byte, 6), 0, nil) // TEST UNIT READY
		e2e.Must(in.t, err)
		return r.Err()
	})
	return keptDisk{h, in.t}
}

// transfer reads length bytes at an offset, or writes out.
func (d keptDisk) transfer(opcode byte, at, length int, out []byte) []byte {
	cdb := make([]byte, 16)
	cdb[0] = opcode
	binary.BigEndian.PutUint64(cdb[2:], uint64(at/512))
	binary.BigEndian.PutUint32(cdb[10:], uint32((length+len(out))/512))
	r, err := d.Do(cdb, length, out)
	e2e.Must(d.t, err)
	e2e.Must(d.t, r.Err())
	return r.Data
}

// read returns the first size bytes.
func (d keptDisk) read(size int) (content []byte) {
	const read16 = 0x88
	for at := 0; at < size; at += keptPiece {
		content = append(content, d.transfer(read16, at, keptPiece, nil)...)
	}
	return content
}

func (d keptDisk) write(at int, data []byte) {
	const write16 = 0x8a
	for piece := range slices.Chunk(data, keptPiece) {
		d.transfer(write16, at, 0, piece)
		at += len(piece)
	}
}

// update returns a volume's content, and then writes the pieces in which next differs.
func (in *installations) update(login wire.Login, lun uint16, next []byte) []byte {
	in.t.Helper()
	disk := in.open(login, lun)
	defer disk.Close()
	content := disk.read(len(next))
	for at := 0; at < len(next); at += keptPiece {
		if !bytes.Equal(content[at:at+keptPiece], next[at:at+keptPiece]) {
			disk.write(at, next[at:at+keptPiece])
		}
	}
	return content
}

// write has each volume's host check its content, and make the nth write.
func (in *installations) write(logins map[string]wire.Login, n int) {
	in.t.Helper()
	for volume, login := range logins {
		if !bytes.Equal(in.update(login, in.luns[volume], keptContent(volume, n)), keptContent(volume, n-1)) {
			in.t.Errorf("%s lacks its content after %d writes", volume, n-1)
		}
	}
}

// checkCopies compares the copies of db and log, whose names have a suffix, with the content after some writes.
func (m *machine) checkCopies(suffix string, writes int) {
	m.t.Helper()
	for _, volume := range []string{"db", "log"} {
		got := m.run(fmt.Sprintf("ashlar volume snapshot create %s%s --name check >&2 && ashlar volume export %[1]s%[2]s@check -", volume, suffix))
		if got != string(keptContent(volume, writes)) {
			m.t.Errorf("%s: %s%s lacks the content after %d writes", m.name, volume, suffix, writes)
		}
	}
}

// unpackArchive returns a directory with the content of an archive, and its manifest.
func unpackArchive(t *testing.T, archive string) (string, keptManifest) {
	dir := t.TempDir()
	e2e.Must(t, kept.Unpack(filepath.Join("testdata", archive+".tar.gz"), dir))
	text, err := os.ReadFile(filepath.Join(dir, "manifest.json"))
	e2e.Must(t, err)
	var manifest keptManifest
	e2e.Must(t, json.Unmarshal(text, &manifest))
	return dir, manifest
}

// startService starts the machine's service, as a boot does.
func (m *machine) startService() {
	m.t.Helper()
	m.run("setsid -f ashlar machine run >>/var/log/boot.log 2>&1 </dev/null")
}

// unpackInstallations turns the machines of an archive on, and gives them some of their directories.
func unpackInstallations(t *testing.T, archive, files string) (*installations, keptManifest) {
	dir, manifest := unpackArchive(t, archive)
	in := newInstallations(t, dir)
	in.luns = manifest.LUNs
	for _, m := range in.machines {
		m.run("cd " + filepath.Join(dir, m.name) + " && cp -a --parents " + files + " /")
		if m == in.standby && manifest.hasLevel7() {
			in.plugLabeledDisk()
		} else {
			m.run("ashlar fsck /srv/d1")
		}
	}
	return in, manifest
}

// TestKeptInstallations starts this release on the files that earlier ones have stored. The metadata and the data are the same,
// hosts log in with their secrets, the old backups can be restored, and the standby follows and takes over.
//
// TestKeptWrite made level-5 with release 0.3.0, level-6 with 0.4.0, level-7 with 0.5.0, and level-8 with 0.6.0. Their keys and
// passwords protect nothing else.
func TestKeptInstallations(t *testing.T) {
	for _, archive := range []string{"level-5", "level-6", "level-7", "level-8"} {
		t.Run(archive, func(t *testing.T) {
			if testing.Short() && (archive == "level-6" || archive == "level-7") {
				t.Skip("long test: run make test-long") // TestKeptClusters opens the data of these releases too
			}
			testKeptInstallations(t, archive)
		})
	}
}

func testKeptInstallations(t *testing.T, archive string) {
	in, want := unpackInstallations(t, archive, keptFiles)
	var lagging []layout.CopysetID
	if want.hasLevel7() {
		lagging = in.laggingCopysets()
		in.checkRepositoryCopies(want)
	}
	for _, m := range in.machines {
		m.startService()
	}
	if want.Level < level.Oldest {
		in.primary.finishOffline()
		in.standby.finishOffline()
	}
	in.primary.awaitCluster(in.machines[:3]...)
	in.standby.awaitWorkers("standby")
	got := strings.Join(in.listings(), "\n") + "\n"
	for _, line := range want.Listings {
		if !hasListing(got, line) {
			t.Errorf("missing: %s\nin:\n%s", line, got)
		}
	}

	in.checkLevel(level.Oldest)
	if want.hasLevel7() {
		in.standby.retry("mountpoint " + disk1)
		in.checkCatchUp(want, lagging)
		in.checkRepositoryHashes(want)
	}

	in.standby.retry("ashlar standby test db,log --suffix -drill")
	in.standby.checkCopies("-drill", 2)
	in.checkPrimary(want)

	in.primary.run("ashlar backup create db,log --wait")
	in.standby.run("ashlar standby promote db,log --wait")
	in.standby.checkCopies("", 4)

	in.primary.retry("ashlar cluster upgrade finish")
	in.write(want.Logins, 5)
	in.checkSnapshots(want)
}

// finishOffline waits until a command on the machine names the offline step, and takes that.
func (m *machine) finishOffline() {
	m.t.Helper()
	m.run(m.awaitOutput("ashlar volume list --timeout 2s", "ashlar cluster upgrade finish --offline"))
}

// checkLevel checks the feature level of the primary cluster.
func (in *installations) checkLevel(want level.Level) {
	if got := in.level(); got != want {
		in.t.Errorf("the cluster is at feature level %d, want %d", got, want)
	}
}

func (in *installations) level() level.Level {
	ctx, client := in.dial()
	r, err := client.Admin().UpgradeStatus(ctx, &metav1.UpgradeStatusRequest{})
	e2e.Must(in.t, err)
	return level.Level(r.GetLevel())
}

// plugLabeledDisk checks the archive's device, and gives it to the standby's machine without mounting it.
func (in *installations) plugLabeledDisk() {
	device := in.standby.site.deviceOf(filepath.Join(in.dir, keptDiskImage))
	in.standby.plug(device)
	in.standby.run(`[ "$(blkid -p -o value -s LABEL ` + device + `)" = ashlar ]`)
	in.standby.run("mkdir /run/disk && mount -o ro " + device + " /run/disk && ashlar fsck /run/disk && umount /run/disk")
}

// TestKeptRecovery recovers the clusters of earlier releases from their data disks and their recovery key files alone.
func TestKeptRecovery(t *testing.T) {
	for _, archive := range []string{"level-6", "level-7", "level-8"} {
		t.Run(archive, func(t *testing.T) { testKeptRecovery(t, archive) })
	}
}

func testKeptRecovery(t *testing.T, archive string) {
	in, want := unpackInstallations(t, archive, "srv/d1")
	line := "ashlar recover --disk /srv/d1 --recovery-key-file " + filepath.Join(in.dir, keptKeyFile)
	for i, command := range in.primary.recoverFromDisks(line).Commands {
		in.machines[1+i].run(command + " --disk /srv/d1")
	}
	in.primary.retry("ashlar volume accept db") // it has a numbered binding
	in.primary.awaitCluster(in.machines[:3]...)
	in.checkPrimary(want)
	if want.hasLevel7() {
		in.checkMissedWrites(want)
	}
}

// checkPrimary checks the keys, the snapshots, the first backup and the volumes of the primary cluster, and makes the fourth write.
func (in *installations) checkPrimary(want keptManifest) {
	if want.Passphrase != "" {
		in.primary.run("ashlar metadata recovery-key - | grep -Ev '^(#|check)' | cmp - <(grep -Ev '^(#|check)' " + filepath.Join(in.dir, keptKeyFile) + ")")
		if in.passphrase() != want.Passphrase {
			in.t.Error("an encrypted disk has another passphrase")
		}
	}

	in.checkSnapshots(want)
	in.primary.run("ashlar backup restore " + want.Backup + " --suffix -first --wait")
	in.primary.checkCopies("-first", 1)
	in.write(want.Logins, 4)
}

// checkSnapshots compares the content of the snapshots.
func (in *installations) checkSnapshots(want keptManifest) {
	for name, content := range want.Snapshots {
		if in.primary.run("ashlar volume export "+name+" -") != string(keptContent(content.Volume, content.Writes)) {
			in.t.Errorf("%s lacks the content of %s after %d writes", name, content.Volume, content.Writes)
		}
	}
}

// dial connects to the primary cluster with the certificate of its first machine, until the test ends.
func (in *installations) dial() (context.Context, *metaclient.Client) {
	dir := in.t.TempDir()
	in.primary.run("cp -a /var/lib/ashlar/identity " + dir)
	client, err := kept.Dial(dir, in.primary.address+":7400")
	e2e.Must(in.t, err)
	in.t.Cleanup(func() { _ = client.Close() })

	ctx, cancel := context.WithTimeout(in.t.Context(), hangGuard)
	in.t.Cleanup(cancel)
	return ctx, client
}

// passphrase returns the passphrase that the primary cluster has for an encrypted disk. The archive has no such disk, because
// not every kernel has dm-crypt.
func (in *installations) passphrase() string {
	ctx, client := in.dial()
	r, err := client.Trust().DiskPassphrase(ctx, &metav1.DiskPassphraseRequest{Uuid: "0f8fad5b-d9cb-469f-a165-70867728950e"})
	e2e.Must(in.t, err)
	return r.GetSecret()
}

// hasListing reports whether the listings have a line's field, with a value that has everything of the line's value.
func hasListing(listings, line string) bool {
	field, want, _ := strings.Cut(line, " = ")
	_, rest, _ := strings.Cut(listings, field+" = ")
	got, _, _ := strings.Cut(rest, "\n")
	var a, b any
	return json.Unmarshal([]byte(got), &a) == nil && json.Unmarshal([]byte(want), &b) == nil && includes(a, b)
}

// includes reports whether two JSON values are equal, apart from additional fields in got.
func includes(got, want any) bool {
	switch want := want.(type) {
	case map[string]any:
		fields, _ := got.(map[string]any)
		for name, value := range want {
			if !includes(fields[name], value) {
				return false
			}
		}
		return fields != nil
	case []any:
		list, ok := got.([]any)
		return ok && slices.EqualFunc(list, want, includes)
	}
	return got == want
}
