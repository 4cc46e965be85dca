package scenario

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
)

func (r *rack) wantState(volume string, want metav1.VolumeState) {
	r.t.Helper()
	if got := r.shown(volume).GetState(); got != want {
		r.t.Fatalf("volume %s is %v, want %v", volume, got, want)
	}
}

// admits reports whether a host can log in to a target. An empty secret means no CHAP.
func (r *rack) admits(target, host, secret string) bool {
	login := wire.Login{Initiator: host, Target: target, ISID: [6]byte{0x80, 5: 99}}
	if secret != "" {
		login.User, login.Secret = "user", secret
	}
	h, err := wire.Open(r.t.Context(), r.Gateways[0].Address, login)
	if err != nil {
		return false
	}
	must(r.t, h.Logout())
	h.Close()
	return true
}

func (r *rack) wantOnlySecret(target, valid string, invalid ...string) {
	r.t.Helper()
	r.await("a login to "+target, func() bool { return r.admits(target, hostName, valid) })
	for _, secret := range invalid {
		if r.admits(target, hostName, secret) {
			r.t.Errorf("target %s accepts the secret %q", target, secret)
		}
	}
}

// awaitDisk logs in, and waits until LUN 0 is ready. The gateway learns of a reconciliation just after its end.
func (r *rack) awaitDisk(target string) *disk {
	r.t.Helper()
	host := r.logIn(target, 3)
	r.Await("LUN 0 of "+target, 5*time.Second, host.Ready)
	return host
}

// volumeStates returns the id, name and LUNs of each volume, and the id and name of each in the trash.
func (r *rack) volumeStates() string {
	r.t.Helper()
	var lines []string
	for _, line := range []string{"volume list", "volume list --deleted"} {
		var all []struct {
			ID       uint64
			Name     string
			Labels   map[string]string
			MappedTo []string `json:"mapped_to"`
		}
		r.decode(line, &all)
		for _, v := range all {
			lines = append(lines, fmt.Sprint(line, v))
		}
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

func (r *rack) awaitVolumeStates(want string) {
	r.t.Helper()
	r.Await("the newest states", waitMax, func() error {
		if got := r.volumeStates(); got != want {
			return fmt.Errorf("the volumes are\n%s\nand were\n%s", got, want)
		}
		return nil
	})
}

// changeAfterBackup creates volumes in the pool "fast", and changes each after the metadata backup "before". In the end, LUN 0
// of the target "db" has a clone that holds the value 2, and the original volume with the value 1 is in the trash.
func (r *rack) changeAfterBackup() {
	r.t.Helper()
	target := targetPrefix + "db"
	for _, name := range []string{"db", "archive", "left", "right", "moved"} {
		r.run("volume create %s --size 4MiB --chunk-size 1MiB --pool fast", name)
	}
	r.run("volume delete archive")
	r.export("db")
	r.run("target map %s moved --lun 1", target)
	r.run("target allow %s --no-chap --initiator %s.denied", target, hostName)
	r.run("volume bind left --no-chap --to %s", hostName)
	host := r.logIn(target, 1).ready()
	host.write(0, 1)
	must(r.t, host.Logout())
	r.run("metadata backup $DIR/before")

	for _, line := range []string{
		"volume snapshot create db --name s", "volume clone db@s next", "target unmap --yes TARGET db", "volume delete db --with-snapshots",
		"volume rename next db", "target map TARGET db --lun 0 --force",
		"target unmap --yes TARGET moved", "target map TARGET moved --lun 2", "volume label moved tier=gold",
		"target deny --yes TARGET --initiator HOST.denied", "target allow TARGET --no-chap --initiator HOST.added",
		"volume undelete archive", "volume bind archive --no-chap --to HOST",
		"volume unbind --yes left --from HOST", "volume rename left swap", "volume rename right left", "volume rename swap right",
	} {
		r.run("%s", strings.NewReplacer("TARGET", target, "HOST", hostName).Replace(line))
	}
	host = r.logIn(target, 2).ready()
	host.write(0, 2)
	must(r.t, host.Logout())
	time.Sleep(time.Second)
}

// TestRestoreTakesNewestState: names, the trash, LUNs and access lists are as before the loss of the metadata, without an
// acceptance, whenever the disks return.
func TestRestoreTakesNewestState(t *testing.T) {
	for _, disk := range []string{"stays", "returns", "returns after an acceptance"} {
		t.Run("the disk "+disk, func(t *testing.T) {
			mainScenario(t, func(t *testing.T) {
				r := newRack(t, "small open workers=0", "metaserver.trash-keep=1h")
				fast := r.addPool(1024)
				r.changeAfterBackup()
				want, targets := r.volumeStates(), r.run("target list -o json")
				if disk != "stays" {
					fast.Stop()
				}

				r.loseMetadata("before")
				if disk == "returns after an acceptance" {
					r.run("volume accept db")
				}
				if disk != "stays" {
					r.restartMetaservers()
					restart(fast)
				}
				r.awaitVolumeStates(want)
				r.awaitBack("db")
				r.healthy()
				r.awaitVolumeStates(want)

				target := targetPrefix + "db"
				r.awaitDisk(target).holds(0, 2)
				if r.admits(target, hostName+".denied", "") || !r.admits(target, hostName+".added", "") {
					t.Errorf("the access list is outdated:\n%s", r.run("target show %s", target))
				}
				if got := r.run("target list -o json"); strings.Count(got, `"iqn"`) != strings.Count(targets, `"iqn"`) {
					t.Errorf("the targets are\n%s\nand were\n%s", got, targets)
				}
				says(t, r.run("cluster status"), "newer name, LUNs, hosts or settings")
			})
		})
	}
}

// TestRestoreKeepsLaterCommands: what an administrator does while the disks are away is newer than their descriptions.
func TestRestoreKeepsLaterCommands(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, "small open workers=0", "metaserver.trash-keep=1h")
		fast := r.addPool(1024)
		r.changeAfterBackup()
		fast.Stop()

		r.loseMetadata("before")
		target := targetPrefix + "db"
		r.run("volume create fresh --size 1MiB")
		r.run("target map %s fresh --lun 2", target)
		r.run("target allow %s --no-chap --initiator %s.fresh", target, hostName)
		r.run("volume rename left mine")
		mine := r.shown("mine").GetId()
		restart(fast)
		r.awaitBack("archive")
		r.awaitBack("moved")
		r.awaitBack("db")
		r.healthy()

		if v := r.shown("mine"); v.GetId() != mine || len(v.GetMappedTo()) > 0 {
			t.Errorf("the renamed volume, which was unbound after the backup, is %v", v)
		}
		if luns := r.shown("fresh").GetMappedTo(); !slices.Equal(luns, []string{target + "/2"}) {
			t.Errorf("the new volume has the LUNs %v", luns)
		}
		for host, want := range map[string]bool{".fresh": true, ".added": true, ".denied": false} {
			if r.admits(target, hostName+host, "") != want {
				t.Errorf("host %s has the wrong access:\n%s", host, r.run("target show %s", target))
			}
		}
		r.awaitDisk(target).holds(0, 2)
	})
}

// TestRestoreOfCurrentMetadata: a restore that has lost nothing changes nothing, and makes no host wait.
func TestRestoreOfCurrentMetadata(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, "small open workers=0", "metaserver.trash-keep=1h")
		r.addPool(1024)
		r.changeAfterBackup()
		want := r.volumeStates()
		r.run("metadata backup $DIR/current")

		r.loseMetadata("current")
		r.wantState("db", metav1.VolumeState_VOLUME_STATE_ACTIVE)
		r.awaitBack("db")
		r.healthy()
		if status := r.run("cluster status"); r.volumeStates() != want || strings.Contains(status, "from the disks") {
			t.Errorf("the volumes are\n%s\nand were\n%s\n%s", r.volumeStates(), want, status)
		}
	})
}

// TestRestoreWithUnknownState: without descriptions, a volume that has lost a LUN waits for an administrator, and one in the
// trash is never purged automatically. A volume that has not changed needs nothing.
func TestRestoreWithUnknownState(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, "small open workers=0", "metaserver.trash-keep=1h")
		r.DropDescriptions.Store(true)
		r.volume("db", "4MiB")
		r.volume("calm", "4MiB")
		r.run("volume create archive --size 4MiB")
		r.run("volume delete archive")
		r.run("metadata backup $DIR/before")
		r.unexport("db")
		r.run("volume delete db")
		r.run("volume undelete archive")

		says(t, r.loseUndescribed("before"), "ashlar volume accept db", "ashlar volume undelete")
		r.awaitBack("db")
		r.wantState("db", metav1.VolumeState_VOLUME_STATE_DOUBTED)
		r.wantState("calm", metav1.VolumeState_VOLUME_STATE_ACTIVE)
		r.AwaitAlarm("deletion-unknown", waitMax)
		says(t, r.run("volume list --deleted"), "you purge it")

		r.run("volume undelete archive")
		r.run("volume accept db")
		r.healthy()
	})
}

// TestRestoreAfterUnconfirmedRestore: the first restore brings back a host that was denied, so its volume waits for an
// administrator. When a later backup is restored instead, the description of that volume must not give the host another one.
func TestRestoreAfterUnconfirmedRestore(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, "small open workers=0")
		r.DropDescriptions.Store(true)
		r.volume("db", "4MiB")
		r.run("metadata backup $DIR/earlier")
		r.run("target deny --yes %s --initiator %s", targetPrefix+"db", hostName)
		r.run("volume create secret --size 4MiB")
		r.run("target map %s --lun 1 --volume secret", targetPrefix+"db")
		r.run("metadata backup $DIR/later")

		r.loseUndescribed("earlier")
		r.awaitBack("db")
		time.Sleep(10 * time.Second) // until db is described

		r.loseMetadata("later")
		r.awaitBack("db")
		r.awaitBack("secret")
		r.wantState("db", metav1.VolumeState_VOLUME_STATE_DOUBTED)
		r.wantState("secret", metav1.VolumeState_VOLUME_STATE_ACTIVE)
		if shown := r.run("target show %s", targetPrefix+"db"); strings.Contains(shown, hostName) {
			t.Errorf("the denied host is back:\n%s", shown)
		}
	})
}

// TestRestoreKeepsSnapshotsAcrossResize: a snapshot from after the backup stays usable, although the volume has then grown
// into other copysets, which have only a later one.
func TestRestoreKeepsSnapshotsAcrossResize(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks)
		r.run("volume create db --size 1MiB --chunk-size 1MiB")
		v := r.attach("db", make([]byte, mib))
		r.run("metadata backup $DIR/before")
		v.write(0, mib)
		first := v.take("first")
		v.run("volume resize VOL --size 16MiB")
		v.take("second")

		r.loseMetadata("before")
		r.awaitBack("db")
		list := r.run("volume snapshot list db")
		if strings.Count(list, "recovered-") != 2 || strings.Contains(list, "incomplete") {
			t.Fatalf("the snapshots are\n%s", list)
		}
		v.exported("recovered-1", append(first, make([]byte, 15*mib)...))
	})
}
