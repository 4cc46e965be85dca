//go:build e2e

package machines

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

// TestKeptWrite makes an archive for TestKeptInstallations, if E2E_KEEP names its absolute path. E2E_BINARY is the release.
func TestKeptWrite(t *testing.T) {
	archive := os.Getenv("E2E_KEEP")
	if archive == "" {
		t.Skip("writes a fixture: set E2E_KEEP")
	}
	in := newInstallations(t, t.TempDir())
	a, b := in.primary, in.standby
	for i, token := range a.setup("--disk /srv/d1", "created").Tokens {
		in.machines[1+i].join(token)
	}
	image := filepath.Join(b.dir, keptDiskImage)
	system(t, "truncate", "-s", "4G", image)
	device := b.site.deviceOf(image)
	b.plug(device)
	b.setup("--format --disk "+device, "created")
	a.awaitCluster(in.machines[:3]...)
	for _, command := range []string{
		"pool set default --overcommit-max 4",
		"user create tenant --role operator --prefix tenant- --quota 1T --expires never",
		"volume create db --size 2M --chunk-size 1M --label tier=gold --label example.com/owner=shop",
		"volume create log --size 2M --chunk-size 1M",
		"volume limit db --iops 5000 --bandwidth 200MiB --burst 10s --weight 300",
		"repository add offsite /srv/backup --key-file /srv/backup.key --force",
	} {
		a.run("ashlar " + command)
	}
	manifest := keptManifest{Logins: in.bind(), Level: in.level(), RepositoryKey: a.run("cat /srv/backup.key")}
	manifest.OtherLogins = map[string]wire.Login{
		hashedVolume: in.createAndBind(hashedVolume, keptVolumeBytes),
		loggedVolume: in.createAndBind(loggedVolume, keptVolumeBytes),
		copiedVolume: in.createAndBind(copiedVolume, copiedBytes),
	}
	in.addHostGroup(&manifest)
	in.write(manifest.Logins, 1)
	var job struct{ Backup string }
	a.runJSON("ashlar backup create db,log --wait", &job)
	manifest.Backup = job.Backup
	in.move(&manifest)
	in.write(manifest.Logins, 2)
	a.run("ashlar backup create db,log --wait")

	e2e.Must(t, os.WriteFile(b.path("/srv/backup.key"), []byte(manifest.RepositoryKey), 0o600))
	b.run("ashlar repository add offsite /srv/backup --key-file /srv/backup.key --force --existing")
	b.run("ashlar standby create --volumes db,log --wait")

	a.run("ashlar volume create archive --size 2M && ashlar volume snapshot schedule archive --every 1d --keep 3 --backup offsite --keep-backups 5")
	in.write(manifest.Logins, 3)
	in.backUpHashed(manifest)
	in.addKeys(&manifest)
	manifest.Listings = in.listings()
	in.leaveMachineBehind(manifest)
	in.pack(manifest, archive)
}

// bind gives db a numbered binding with a generated secret, as the platforms do, and log one from the command line.
func (in *installations) bind() map[string]wire.Login {
	ctx, client := in.dial()
	r, err := client.Admin().BindVolume(ctx, &metav1.BindVolumeRequest{Volume: "db", Host: "node-1", Note: "a note"})
	e2e.Must(in.t, err)
	db := wire.Login{
		Initiator: r.GetBinding().GetInitiator(), Target: r.GetBinding().GetTarget(),
		User: r.GetCredentials().GetChapUser(), Secret: r.GetCredentials().GetChapSecret(),
	}
	return map[string]wire.Login{"db": db, "log": in.bindByCommand("log")}
}

func (in *installations) bindByCommand(volume string) wire.Login {
	login := wire.Login{Initiator: readmeHost, User: "host", Secret: "secret-of-host"}
	var binding struct{ Target string }
	in.primary.runJSON("echo "+login.Secret+" | ashlar volume bind "+volume+" --to "+login.Initiator+" --chap-user host --chap-secret-file -", &binding)
	login.Target = binding.Target
	return login
}

// createAndBind creates a volume of one chunk, and binds it to a host.
func (in *installations) createAndBind(volume string, size int) wire.Login {
	in.primary.run(fmt.Sprintf("ashlar volume create %s --size %d", volume, size))
	return in.bindByCommand(volume)
}

// addHostGroup maps three resized volumes to a group of two hosts with generated secrets. LUN 1 was used, and is free again.
func (in *installations) addHostGroup(manifest *keptManifest) {
	for _, volume := range []string{"grown", "unmapped", "grown-moved", "moved-grown"} {
		in.primary.run("ashlar volume create " + volume + " --size 1M --chunk-size 1M")
	}
	var group struct{ IQN string }
	in.primary.runJSON("ashlar target create prod --host esx01=iqn.1998-01.com.vmware:esx01 --host esx02=iqn.1998-01.com.vmware:esx02", &group)
	for _, command := range []string{
		"target map prod grown unmapped grown-moved moved-grown",
		"target unmap prod unmapped",
		"volume move moved-grown --wait",
		"volume resize moved-grown --size 2M",
		"volume resize grown-moved --size 2M",
		"volume resize grown --size 2M",
	} {
		in.primary.run("ashlar " + command)
	}
	manifest.LUNs = map[string]uint16{"grown": 0, "grown-moved": 2, "moved-grown": 3}
	in.luns = manifest.LUNs

	ctx, client := in.dial()
	t, err := client.Admin().ShowTarget(ctx, &metav1.ShowTargetRequest{Iqn: group.IQN})
	e2e.Must(in.t, err)
	for volume, lun := range in.luns {
		r, err := client.Admin().ShowHostSecrets(ctx, &metav1.ShowHostSecretsRequest{Iqn: group.IQN, Host: t.GetInitiators()[lun%2].GetName()})
		e2e.Must(in.t, err)
		host := r.GetInitiators()[0]
		manifest.Logins[volume] = wire.Login{Initiator: host.GetName(), Target: group.IQN, User: host.GetChapUser(), Secret: host.GetChapSecret()}
	}
}

// move moves two volumes with snapshots, after the first write. A clone keeps the old copy of one of them.
func (in *installations) move(manifest *keptManifest) {
	for _, command := range []string{
		"volume snapshot create db,grown,grown-moved --name first",
		"volume clone grown-moved@first clone",
		"volume move db --wait",
		"volume move grown-moved --wait",
		"volume snapshot create clone --name first",
	} {
		in.primary.run("ashlar " + command)
	}
	manifest.Snapshots = map[string]keptSnapshot{
		"db@first": {"db", 1}, "grown@first": {"grown", 1}, "grown-moved@first": {"grown-moved", 1}, "clone@first": {"grown-moved", 1},
	}
}

// addKeys writes a recovery key file that also has a disk key and an earlier seal key. It waits until the data disks have the
// latest metadata.
func (in *installations) addKeys(manifest *keptManifest) {
	ctx, client := in.dial()
	_, err := client.Trust().CreateDiskKey(ctx, &metav1.CreateDiskKeyRequest{})
	e2e.Must(in.t, err)
	in.primary.run("ashlar cluster rotate-seal-key")
	file := filepath.Join(in.dir, keptKeyFile)
	in.primary.run("ashlar metadata recovery-key " + file + " && ashlar metadata recovery-key --verify " + file)
	manifest.Passphrase = in.passphrase()
	in.primary.awaitHealthy()
	(&doomedCluster{t: in.t}).change("last", in.machines[:3]...)
}

// pack stops the daemons as a power cut would, and archives the machines' files, the labeled disk, the repository and the manifest.
func (in *installations) pack(manifest keptManifest, archive string) {
	in.copyMachines()
	in.standby.run("find " + disk1 + " -name '*.spare' -delete && sync -f " + disk1 + " && fstrim " + disk1 + " && fsfreeze --freeze " + disk1)
	system(in.t, "cp", "--sparse=always", filepath.Join(in.standby.dir, keptDiskImage), in.dir)
	in.standby.run("fsfreeze --unfreeze " + disk1)
	in.archive(manifest, archive)
}

// freeze stops all daemons of the machine without notice.
func (m *machine) freeze() {
	m.run("{ " + processes(".") + " || true; } | cut -d/ -f3 | xargs -r kill -STOP")
}

// copyMachines freezes the machines, and copies their files to the directory of the archive.
func (in *installations) copyMachines() {
	for _, m := range in.machines {
		m.freeze()
	}
	for _, m := range in.machines {
		to := filepath.Join(in.dir, m.name)
		// The generated configuration and the spare segments of the raft log are made again.
		m.run("mkdir " + to + " && cd / && rm -r var/lib/ashlar/run && find srv/d1 -name '*.spare' -delete && cp -a --sparse=always --parents " + keptFiles + " " + to)
	}
}

// archive packs that directory with a manifest.
func (in *installations) archive(manifest keptManifest, archive string) {
	text, err := json.MarshalIndent(manifest, "", "  ")
	e2e.Must(in.t, err)
	e2e.Must(in.t, os.WriteFile(filepath.Join(in.dir, "manifest.json"), text, 0o600))
	system(in.t, "bash", "-o", "pipefail", "-c", `tar --sparse --sort=name --owner=0 --group=0 --numeric-owner --mtime=@0 -C "$0" -cf - . | gzip -9n >"$1"`, in.dir, archive)
}
