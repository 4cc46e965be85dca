//go:build e2e

package machines

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
)

// An archive with two replicas has the machines m1 and m2, and the witness w. Both replicas have the first write, and so does the
// backup. m2 was then killed, and m1 has taken over and made the second write alone.

// keptPairSite is the number of that archive's subnet.
const keptPairSite = 201

// keptPair is the cluster of such an archive.
type keptPair struct {
	*installations
	m1, m2, w *machine
}

func newKeptPair(t *testing.T, dir string) keptPair {
	in := turnOn(t, keptPairSite, dir, "m1", "m2", "w")
	in.machines[2].witness = true
	return keptPair{in, in.machines[0], in.machines[1], in.machines[2]}
}

// TestKeptTwoReplicasWrite makes an archive for TestKeptTwoReplicas, as TestKeptWrite does.
func TestKeptTwoReplicasWrite(t *testing.T) {
	archive := os.Getenv("E2E_KEEP")
	if archive == "" {
		t.Skip("writes a fixture: set E2E_KEEP")
	}
	p := newKeptPair(t, t.TempDir())
	p.m2.setUp(p.m1.setUp(nil))
	p.w.run("ashlar setup --join " + p.m1.newToken("--roles metaserver"))
	p.m1.awaitEtcd("m1 m2 w")
	p.m1.retry("ashlar pool set default --replicas 2")
	p.awaitBothCurrent()

	p.m1.run("ashlar repository add offsite /srv/backup --key-file /srv/backup.key --force")
	manifest := keptManifest{Level: p.level(), Logins: map[string]wire.Login{}, Snapshots: map[string]keptSnapshot{"db@first": {"db", 1}}}
	for _, volume := range []string{"db", "log"} {
		p.m1.run("ashlar volume create " + volume + " --size 2M --chunk-size 1M")
		manifest.Logins[volume] = p.bindByCommand(volume)
	}
	p.write(manifest.Logins, 1)
	var job struct{ Backup string }
	p.m1.runJSON("ashlar volume snapshot create db --name first >&2 && ashlar backup create db,log --wait", &job)
	manifest.Backup = job.Backup

	p.m2.freeze()
	system(t, "ip", "link", "set", p.m2.link, "down")
	p.write(manifest.Logins, 2)
	p.checkTakenOver()

	p.copyMachines()
	p.archive(manifest, archive)
}

// TestKeptTwoReplicas starts this release in the middle of an earlier one's takeover. The outdated replicas do not serve, the current
// ones do, and after the catch-up either machine alone has all writes.
//
// TestKeptTwoReplicasWrite made the archive with release 0.6.0.
func TestKeptTwoReplicas(t *testing.T) {
	dir, want := unpackArchive(t, "level-8-two-replicas")
	p := newKeptPair(t, dir)
	for _, m := range p.machines {
		m.run("cd " + filepath.Join(dir, m.name) + " && cp -a --parents " + keptFiles + " /")
	}
	p.m1.run("ashlar fsck /srv/d1")
	p.m2.run("ashlar fsck /srv/d1")

	p.m2.startService()
	p.w.startService()
	p.w.awaitStatus("I/O waits for disk 1 on m1", "would lose the writes since")
	p.m2.stopDaemons()

	p.m1.startService()
	p.m1.awaitEtcd("m1 m2 (down) w")
	p.checkLevel(want.Level)
	p.write(want.Logins, 3)
	p.checkTakenOver()

	p.m2.startService()
	p.awaitBothCurrent()
	p.checkSnapshots(want)
	p.m1.run("ashlar backup restore " + want.Backup + " --suffix -first --wait")
	p.m1.checkCopies("-first", 1)
	p.finishUpgrade(want.Logins["db"])
	p.write(want.Logins, 4)
	p.awaitBothCurrent()

	cutPower(p.m1)
	p.primary = p.m2
	for volume, login := range want.Logins {
		disk := p.open(login, 0)
		if !bytes.Equal(disk.read(keptVolumeBytes), keptContent(volume, 4)) {
			t.Errorf("m2 alone lacks the content of %s", volume)
		}
		disk.Close()
	}
}

// finishUpgrade checks that the end of the upgrade turns encryption on without a takeover, and that a host stays logged in.
func (p keptPair) finishUpgrade(login wire.Login) {
	disk := p.open(login, 0)
	defer disk.Close()
	content := disk.read(keptPiece)
	takeovers := p.w.countTakeovers()
	p.m1.retry("ashlar cluster upgrade finish")
	eventually(p.t, "encryption", func() error {
		disk.write(0, content)
		_, _, err := p.m1.try("ashlar cluster settings | grep 'Encrypt data: *on'")
		return err
	})
	for end := time.Now().Add(takeoverPauseMax); time.Now().Before(end); {
		disk.write(0, content)
	}
	if takeovers() > 0 {
		p.t.Error("the end of the upgrade has caused a takeover")
	}
}

// checkTakenOver checks that some copysets have only one current replica.
func (p keptPair) checkTakenOver() {
	p.t.Helper()
	if all := p.m1.twoCopies(); !slices.ContainsFunc(all, func(c twoCopies) bool { return c.Takeovers > 0 && len(c.Current) == 1 }) {
		p.t.Fatalf("no copyset is in a takeover: %v", all)
	}
}

// awaitBothCurrent waits until either storage machine may stop, and checks that every copyset then has two current replicas.
func (p keptPair) awaitBothCurrent() {
	p.t.Helper()
	for _, m := range []*machine{p.m1, p.m2} {
		p.w.retry("ashlar machine ok-to-stop " + m.name + " --wait")
	}
	if all := p.w.twoCopies(); len(all) == 0 || slices.ContainsFunc(all, func(c twoCopies) bool { return len(c.Current) != 2 }) {
		p.t.Fatalf("not all replicas are current: %v", all)
	}
}
