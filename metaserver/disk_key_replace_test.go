package metaserver_test

import (
	"bytes"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/recoverykey"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// newEncryptedRig returns a cluster whose only disk is encrypted. The cluster does not have the key.
func newEncryptedRig(t *testing.T) (r *sealRig, key []byte) {
	t.Helper()
	r = newSealRig(t, 1, 0)
	r.Chunkservers[0].Encrypt("ashlar-" + diskUUID)
	return r, recoverykey.NewDiskKey()
}

// reportKey reports as the disk's agent that a key opens the disk. It returns the id of the keys that the disk should get.
func (r *sealRig) reportKey(key []byte, checkedFor string) string {
	t := r.t
	t.Helper()
	agent := dialAs(t, must(trust.Open(r.Chunkservers[0].Machine.IdentityDir, trust.Chunkserver, nil))(t), r.meta.Address).Trust()
	id := recoverykey.PassphraseID(recoverykey.DiskPassphrase(key, diskUUID))
	disk := &metav1.ReportedDisk{Dir: r.Chunkservers[0].Config.Dir, Key: &metav1.DiskKeyState{Uuid: diskUUID, PassphraseId: id, DiskKeysId: checkedFor}}
	return must(agent.ReportDisks(t.Context(), &metav1.ReportDisksRequest{Disks: []*metav1.ReportedDisk{disk}}))(t).GetDiskKeysId()
}

func (r *sealRig) passphrases() *metav1.DiskPassphraseReply {
	r.t.Helper()
	return must(r.trust.DiskPassphrase(r.t.Context(), &metav1.DiskPassphraseRequest{Uuid: diskUUID}))(r.t)
}

// expectDiskKeys checks which passphrases a machine gets.
func (r *sealRig) expectDiskKeys(want recoverykey.DiskKeys) {
	r.t.Helper()
	reply := r.passphrases()
	if got := append([]string{reply.GetSecret()}, reply.GetEarlierSecrets()...); !slices.Equal(got, want.Passphrases(diskUUID)) {
		r.t.Errorf("the passphrases are %q, want %q", got, want.Passphrases(diskUUID))
	}
}

// restoreMetadata loses etcd, and restores a backup.
func (r *sealRig) restoreMetadata(file []byte) {
	t := r.t
	t.Helper()
	r.meta.Kill()
	loseEtcd(r.Etcd)
	r.meta.Start()
	root := dialAs(t, must(trust.Open(r.meta.Machine.IdentityDir, trust.Metaserver, nil))(t), r.meta.Address)
	r.Await("the restore", time.Minute, func() error {
		_, err := restore(t.Context(), root.Admin(), file, true)
		return err
	})
	r.Active()
	r.awaitProgress("")
}

// TestDiskKeyIsReplaced: no disk gets the new key until a file with it was verified, and a disk is listed until its agent
// confirms that the old key is gone.
func TestDiskKeyIsReplaced(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r, stolen := newEncryptedRig(t)
		must(r.trust.CreateDiskKey(t.Context(), &metav1.CreateDiskKeyRequest{Secret: stolen, Verified: true, Unsaved: true}))(t)
		must(r.trust.ExportRecoveryKey(t.Context(), &metav1.ExportRecoveryKeyRequest{Confirms: true}))(t) // as setup does
		r.AwaitAlarm(alarm.DiskKeyUnsaved.ID, time.Minute)
		old, _ := r.recoveryKey()
		r.AwaitHealthy(time.Minute)

		r.rotate(false)
		r.awaitProgress("")
		_, err := r.trust.ConfirmRecoveryKey(t.Context(), &metav1.ConfirmRecoveryKeyRequest{Sum: old.Sum()})
		wantCode(t, err, codes.FailedPrecondition, "current keys")
		for _, confirms := range []bool{true, false} {
			must(r.trust.ExportRecoveryKey(t.Context(), &metav1.ExportRecoveryKeyRequest{Confirms: confirms}))(t)
			if r.awaitProgress("").GetRecoveryKeyOutdated() != confirms {
				t.Errorf("the wrong state after an export with confirms=%t", confirms)
			}
			if r.reportKey(stolen, "") != "" || !r.passphrases().GetUnsaved() {
				t.Fatal("a disk may get a key that is not saved")
			}
		}
		r.AwaitAlarm(alarm.DiskKeyUnsaved.ID, time.Minute)

		file, _ := r.recoveryKey()
		if len(file.Disk) != 2 || !bytes.Equal(file.Disk[1], stolen) || r.passphrases().GetUnsaved() {
			t.Fatalf("the file has %d disk keys, lacks the old one, or does not count", len(file.Disk))
		}
		r.expectDiskKeys(file.Disk)
		id := r.reportKey(file.Disk[0], "")
		if kinds := r.kindsToChange(); id == "" || kinds != "disk binding" {
			t.Errorf("while the disk has both keys, the id is %q and the list %q", id, kinds)
		}
		r.reportKey(file.Disk[0], id)
		if kinds := r.kindsToChange(); kinds != "binding" {
			t.Errorf("at the end the list is %q", kinds)
		}
		r.restart()
		r.expectDiskKeys(file.Disk)
	})
}

// TestReplacedDiskKeySurvivesRestore restores metadata from before the disk key, and from each step of its replacement.
func TestReplacedDiskKeySurvivesRestore(t *testing.T) {
	testenv.Slow(t)
	for _, stage := range []string{"no key", "before", "step 1", "step 3", "unsaved", "saved"} {
		t.Run(stage, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r, stolen := newEncryptedRig(t)
				var backup []byte
				reached := func(now string) {
					if now == stage {
						backup, _ = save(t, r.Admin)
					}
				}
				reached("no key")
				must(createDiskKey(t, r.trust, stolen))(t)
				reached("before")
				r.rotate(false)
				reached("step 1")
				r.awaitProgress("step 3")
				reached("step 3")
				r.awaitProgress("")
				reached("unsaved")
				file, _ := r.recoveryKey()
				reached("saved")
				r.restoreMetadata(backup)
				r.expectDiskKeys(file.Disk)
				if len(file.Disk) != 2 {
					t.Errorf("there are %d disk keys", len(file.Disk))
				}
			})
		})
	}
}

// TestNewerDiskKeyIsRestored: the cluster has only a replaced key, as after a restore on a new metaserver. The restored key
// counts as saved only when its file is verified.
func TestNewerDiskKeyIsRestored(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r, stolen := newEncryptedRig(t)
		must(createDiskKey(t, r.trust, stolen))(t)
		newer := recoverykey.NewDiskKey()
		r.reportKey(newer, "")
		r.AwaitAlarm(alarm.DiskKeyMissing.ID, 10*time.Second)
		if !must(r.trust.ExportRecoveryKey(t.Context(), &metav1.ExportRecoveryKeyRequest{Confirms: true}))(t).GetDiskKeyMissing() {
			t.Error("a file without the disk's key passes for complete")
		}
		must(r.trust.CreateDiskKey(t.Context(), &metav1.CreateDiskKeyRequest{Secret: newer, EarlierSecrets: [][]byte{stolen}, Verified: true}))(t)
		if must(createDiskKey(t, r.trust, stolen))(t) {
			t.Error("the old file has changed the keys")
		}
		r.expectDiskKeys(recoverykey.DiskKeys{newer, stolen})

		if r.reportKey(stolen, "") != "" || !r.passphrases().GetUnsaved() {
			t.Error("a disk may drop its key for one that was restored, but not verified")
		}
		r.AwaitAlarm(alarm.DiskKeyUnsaved.ID, 10*time.Second)
		r.recoveryKey()
		if r.reportKey(stolen, "") == "" || r.passphrases().GetUnsaved() {
			t.Error("the disks do not get the verified key")
		}
	})
}

// TestMistypedDiskKey restores the key from files without a check line.
func TestMistypedDiskKey(t *testing.T) {
	for _, name := range []string{"a disk is reported", "a disk is reported later", "no disk is reported"} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r, right := newEncryptedRig(t)
				r.AwaitAlarm(alarm.DiskKeyMissing.ID, time.Minute)
				wrong := bytes.Clone(right)
				wrong[7] ^= 1
				if name == "a disk is reported" {
					r.reportKey(right, "")
					_, err := createDiskKey(t, r.trust, wrong)
					wantCode(t, err, codes.AlreadyExists, "typed copy")
					must(createDiskKey(t, r.trust, right))(t)
					r.restart()
					_, err = createDiskKey(t, r.trust, wrong)
					wantCode(t, err, codes.AlreadyExists, "typed copy")
					r.expectDiskKeys(recoverykey.DiskKeys{right})
					return
				}
				if !must(r.trust.CreateDiskKey(t.Context(), &metav1.CreateDiskKeyRequest{Secret: wrong}))(t).GetUnverified() {
					t.Error("the key passes for tested")
				}
				want := recoverykey.DiskKeys{wrong, right}
				if strings.HasSuffix(name, "later") {
					r.reportKey(right, "")
					r.AwaitAlarm(alarm.DiskKeyMissing.ID, 10*time.Second)
					slices.Reverse(want)
				}
				must(createDiskKey(t, r.trust, right))(t)
				r.expectDiskKeys(want)
				r.AwaitAlarm(alarm.DiskKeyUnsaved.ID, 10*time.Second)
			})
		})
	}
}
