package metaserver_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/recoverykey"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/metaserver"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/election"
	"github.com/ashlar-storage/ashlar/metaserver/internal/sealkey"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// sealCalls has the table for each call of Sealer.Seal, by file.
var sealCalls = map[string][]string{
	"internal/auth/disk_key.go":            {"diskkey", "diskkey"},
	"internal/auth/password.go":            {"password"},
	"internal/auth/rotation.go":            {"trust"},
	"internal/catalog/grant.go":            {"grant"},
	"internal/fills/source.go":             {"volume"},
	"internal/jobs/repositories_change.go": {"repository"},
	"internal/notify/settings.go":          {"channel"},
	"internal/sealkey/open.go":             {sealkey.Table},
}

// sealCallsForRepositories counts the calls whose result is stored in a repository, and in no table. The transcript
// repository_recovery_key.txt of the command line checks that the old key opens none of them after a replacement.
var sealCallsForRepositories = map[string]int{"internal/jobs/repositories_key.go": 1}

// addSecrets stores a secret of each kind.
func (r *sealRig) addSecrets() {
	t := r.t
	t.Helper()
	ctx := t.Context()
	must(r.trust.CreateUser(ctx, &metav1.CreateUserRequest{Name: "anna", Role: "viewer"}))(t)
	must(r.trust.SetPassword(ctx, &metav1.SetPasswordRequest{Name: "anna", Secret: "a long password"}))(t)
	must(r.trust.CreateDiskKey(ctx, &metav1.CreateDiskKeyRequest{}))(t)
	must(r.Admin.AddChannel(ctx, &metav1.AddChannelRequest{Webhook: &metav1.WebhookSettings{UrlSecret: "http://10.0.0.99/hook"}}))(t)
	access := &metav1.RepositoryAccess{Url: t.TempDir(), Key: trust.NewSealKey()}
	must(r.Admin.AddRepository(ctx, &metav1.AddRepositoryRequest{Name: "own", Access: access}))(t)
	must(r.Admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: chosenTarget}))(t)
	r.allowChosen(0, "secret-of-host")
	r.addFill("filled")
}

// addFill adds a volume with a login for the LUN from which it is filled. The cluster's own gateway is that SAN, until the portal
// is changed to one that keeps the fill from ending.
func (r *sealRig) addFill(name string) {
	t := r.t
	t.Helper()
	ctx := t.Context()
	target := "iqn.2026-01.example:" + name
	r.CreateVolume(name+"-source", 1<<20)
	must(r.Admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: target}))(t)
	must(r.Admin.MapLUN(ctx, &metav1.MapLUNRequest{Iqn: target, Volume: name + "-source"}))(t)
	must(r.Admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{Iqn: target, Initiator: &metav1.Initiator{Name: "*"}}))(t)
	url := "iscsi://" + r.Gateways[0].Address + "/" + target + "/0"
	must(r.Admin.CreateFromLuns(ctx, &metav1.CreateFromLunsRequest{Name: name, Url: url, NoReservation: true}))(t)
	login := &metav1.SanLogin{User: "u", Secret: "secret-of-san"}
	must(r.Admin.ChangeFill(ctx, &metav1.ChangeFillRequest{Name: name, Portal: r.Machines[0].IP + ":9", Login: login}))(t)
}

const chosenTarget = "iqn.2026-01.example:chosen"

func (r *sealRig) allowChosen(n int, secret string) {
	r.t.Helper()
	must(r.Admin.AllowInitiator(r.t.Context(), &metav1.AllowInitiatorRequest{Iqn: chosenTarget, Initiator: &metav1.Initiator{
		Name: fmt.Sprint("iqn.2026-01.example:host-", n), ChapUser: "u", ChapSecret: secret, ChapOldSecret: "old-" + secret[4:],
		MutualUser: "m", MutualSecret: "own-" + secret[4:],
	}}))(r.t)
}

// TestEverySealedFieldIsResealed: each call of Seal in the source has a record in this test, and none keeps the old key.
func TestEverySealedFieldIsResealed(t *testing.T) {
	testenv.Slow(t)
	err := filepath.WalkDir(".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") || filepath.Dir(path) == "internal/seal" {
			return err
		}
		source := string(must(os.ReadFile(path))(t))
		if calls := strings.Count(source, ".Seal("); calls != len(sealCalls[path])+sealCallsForRepositories[path] {
			t.Errorf("%s seals %d fields: describe each in a seal.Table of sealedTables, store one in addSecrets, and list it in sealCalls", path, calls)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	want := slices.Compact(slices.Sorted(slices.Values(slices.Concat(slices.Collect(maps.Values(sealCalls))...))))
	simulate(t, func(t *testing.T) {
		r := newSealRig(t, 1, 1)
		r.addSecrets()
		before, _ := r.recoveryKey()
		old := r.first
		for round := 1; round <= 2; round++ {
			r.rotate(false)
			key := r.expectReplaced(old)
			if have := r.tablesSealedWith(key.Seal); !slices.Equal(have, want) || len(key.Earlier) != round {
				t.Errorf("round %d: %d earlier keys; the new key seals %v, want %v", round, len(key.Earlier), have, want)
			}
			if have := r.kindsToChange(); have != "password repository-key channel san binding chap" {
				t.Errorf("round %d lists %q", round, have)
			}
			if !key.Disk.Earlier().Equal(before.Disk) {
				t.Errorf("round %d has not replaced the disk key, or has lost one", round)
			}
			before = key
			old = key.Seal
		}
		if users := must(r.trust.ListUsers(t.Context(), &metav1.ListUsersRequest{}))(t).GetUsers(); !users[0].GetHasPassword() {
			t.Errorf("the password is lost: %v", users)
		}
		r.allowChosen(0, "secret-of-host")
		if have := r.kindsToChange(); !strings.HasSuffix(have, "chap") {
			t.Errorf("the same secret was entered again, and the list is %q", have)
		}
		r.allowChosen(0, "another-secret")
		changes := r.awaitProgress("").GetChanges()
		unbind := strings.Fields(changes[len(changes)-1].GetCommands()[0]) // ashlar volume unbind VOLUME --from HOST
		must(r.Admin.UnbindVolume(t.Context(), &metav1.UnbindVolumeRequest{Volume: unbind[3], Host: unbind[5]}))(t)
		if have := r.kindsToChange(); have != "password repository-key channel san" {
			t.Errorf("the CHAP secrets are changed or gone, and the list is %q", have)
		}
	})
}

// stage describes how far a replacement is in etcd.
func (r *sealRig) stage() string {
	r.t.Helper()
	record := r.sealRecord()
	batches := must(r.etcd.Get(r.t.Context(), prefix+"exposed/", clientv3.WithPrefix(), clientv3.WithCountOnly()))(r.t).Count
	var state auth.State
	if err := json.Unmarshal(must(r.etcd.Get(r.t.Context(), prefix+"trust/state"))(r.t).Kvs[0].Value[1:], &state); err != nil {
		r.t.Fatal(err)
	}
	switch all := state.Authorities; {
	case record.Distributed:
		return "distributed"
	case record.Next != "":
		return "drawn"
	case record.Resealing:
		return fmt.Sprint("resealing, batch ", batches)
	case !record.Rotating:
		return "done"
	case len(all) > 1:
		return fmt.Sprint("the new authority signs: ", all[0].Revision > all[1].Revision)
	default:
		return fmt.Sprint("one authority, with predecessors: ", len(all[0].Predecessors))
	}
}

// elected returns the metaserver that is first in the election. It may still be loading the metadata.
func (r *sealRig) elected() []*testcluster.Metaserver {
	r.t.Helper()
	var c election.Candidate
	for _, kv := range must(r.etcd.Get(r.t.Context(), prefix+"election/", clientv3.WithFirstCreate()...))(r.t).Kvs {
		_ = json.Unmarshal(kv.Value, &c)
	}
	return slices.DeleteFunc(slices.Clone(r.Metaservers), func(m *testcluster.Metaserver) bool { return m.Address != c.Address })
}

// crash kills all metaservers at one moment, so that none takes a step unobserved. The elected one starts last.
func (r *sealRig) crash() {
	r.t.Helper()
	elected := r.elected()
	for _, m := range r.Metaservers {
		m.Node.Kill()
	}
	for _, m := range r.Metaservers {
		m.Kill()
	}
	for _, m := range r.Metaservers {
		if !slices.Contains(elected, m) {
			m.Start()
		}
	}
	for _, m := range elected {
		time.Sleep(150 * time.Millisecond) // more than a write, so the other one is ahead in the election
		m.Start()
	}
}

// TestSealKeyKilledAtEachStep kills the metaservers after each transaction of a replacement, while a host with CHAP
// logs in and writes. With one metaserver that is a crash, and with two a failover.
func TestSealKeyKilledAtEachStep(t *testing.T) {
	testenv.Slow(t)
	for metaservers := 1; metaservers <= 2; metaservers++ {
		t.Run(fmt.Sprint(metaservers), func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r := newSealRig(t, metaservers, 0)
				must(r.Admin.CreateTarget(t.Context(), &metav1.CreateTargetRequest{Iqn: chosenTarget}))(t)
				for n := range 100 { // more than one transaction reseals
					r.allowChosen(n, "secret-of-host")
				}
				authority := must(r.trust.ShowTrust(t.Context(), &metav1.ShowTrustRequest{}))(t).GetTrust().GetAuthorities()[0]
				diskKeys := recoverykey.DiskKeys{recoverykey.NewDiskKey()}
				must(createDiskKey(t, r.trust, diskKeys[0]))(t)
				finish := r.load()
				r.Etcd.SetWriteDelay(100 * time.Millisecond)
				r.rotate(false)
				var killed []string
				for began := time.Now(); !slices.Contains(killed, "done"); {
					stage := r.stage()
					switch {
					case time.Since(began) > 10*time.Minute:
						t.Fatalf("no end after kills at %q", killed)
					case !slices.Contains(killed, stage):
						killed = append(killed, stage)
						r.crash()
					case stage == "drawn" || stage == "distributed" || strings.HasPrefix(stage, "resealing"):
						time.Sleep(40 * time.Millisecond) // less than a write
					default:
						time.Sleep(200 * time.Millisecond)
					}
				}
				r.Etcd.SetWriteDelay(0)
				t.Logf("killed at %q", killed)
				for _, stage := range []string{"drawn", "distributed", "resealing, batch 0", "resealing, batch 2", "the new authority signs: true"} {
					if !slices.Contains(killed, stage) {
						t.Errorf("no kill at %q", stage)
					}
				}
				r.AwaitAlarm(alarm.RecoveryKeyOutdated.ID, time.Minute)
				key := r.expectReplaced(r.first)
				if !key.Disk.Earlier().Equal(diskKeys) {
					t.Errorf("there are %d disk keys, or the first one is lost", len(key.Disk))
				}
				r.AwaitHealthy(time.Minute)
				finish()
				if n := len(r.awaitProgress("").GetChanges()); n != 101 {
					t.Errorf("%d secrets are listed", n)
				}
				if all := must(r.trust.ShowTrust(t.Context(), &metav1.ShowTrustRequest{}))(t).GetTrust().GetAuthorities(); len(all) != 1 || bytes.Equal(all[0], authority) {
					t.Error("the old authority is still trusted")
				}
				for _, m := range r.Metaservers {
					if !bytes.Equal(keyOn(t, m.Machine), key.Seal) || containsKey([]byte(m.Log()), key.Seal) {
						t.Errorf("%s lacks the new key, or has logged it", m.Name)
					}
				}
			})
		})
	}
}

// TestSealKeyAndMachines: a machine that is removed during a replacement does not have the final key, although it got the
// first one. A metaserver that is down is awaited, and one that joins later gets all keys.
func TestSealKeyAndMachines(t *testing.T) {
	testenv.Slow(t)
	simulate(t, func(t *testing.T) {
		r := newSealRig(t, 3, 0)
		removed, down := r.Machines[1], r.Machines[2]
		r.Await("the metaservers to be known", time.Minute, func() error {
			if len(r.machine(down.Name).GetKnownDaemons()) == 0 {
				return errors.New("not yet")
			}
			return nil
		})
		time.Sleep(time.Second) // until that is stored
		r.turnOff(down)
		r.rotate(false)
		r.awaitProgress("waiting for metaserver meta-3 (down)")
		drawn := r.sealRecord().Next
		must(r.trust.RemoveMachine(t.Context(), &metav1.RemoveMachineRequest{Name: removed.Name, Confirmed: new(true)}))(t)
		r.Await("another key", time.Minute, func() error {
			if r.sealRecord().Next == drawn {
				return errors.New("it is the same")
			}
			return nil
		})
		down.PowerOn()
		key := r.expectReplaced(r.first)
		kept := must(trust.ReadSealKeys(removed.IdentityDir, key.Cluster[:]))(t)
		if pending := kept.GetPendingSecrets(); len(pending) != 1 || trust.SealKeyID(pending[0]) != drawn || !bytes.Equal(kept.GetSecret(), r.first) {
			t.Errorf("the removed machine has %v", kept)
		}

		late := r.AddMetaserver(r.AddMachine(trust.Metaserver))
		eventually(t, "the new metaserver has the earlier keys", func() bool {
			return len(must(trust.ReadSealKeys(late.Machine.IdentityDir, key.Cluster[:]))(t).GetEarlierSecrets()) == 1
		})
		r.Metaservers[0].Stop()
		r.Metaservers[2].Stop()
		eventually(t, "the new metaserver is active", late.Active)
		eventually(t, "the host logs in", func() bool { return logsIn(r.host) })
	})
}

// TestSealKeyForced: a metaserver that has missed a replacement does not serve with the old key, even with accept-lost-secrets.
func TestSealKeyForced(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newSealRig(t, 2, 0)
		late := r.Metaservers[1]
		r.turnOff(late.Machine)
		r.rotate(true)
		r.expectReplaced(r.first)
		r.meta.Stop()
		late.Config.AcceptLostSecrets = true
		late.Machine.PowerOn()
		r.Await("the reason", time.Minute, func() error {
			if !strings.Contains(late.Log(), "does not have the cluster's current seal key") {
				return errors.New("it is not in the log")
			}
			return nil
		})
		late.Stop()
		r.start()
		if !logsIn(r.host) {
			t.Error("the host is refused")
		}
	})
}

// TestSealKeyRefusals: a user who is no admin, and a cluster that is not closed.
func TestSealKeyRefusals(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newSealRig(t, 1, 0)
		q := &metav1.RotateSealKeyRequest{}
		token := must(r.trust.CreateUser(t.Context(), &metav1.CreateUserRequest{Name: "anna", Role: "operator"}))(t).GetInvitation()
		_, err := r.Dial(trust.User(must(trust.ParseInvitation(token))(t))).Trust().RotateSealKey(t.Context(), q)
		wantCode(t, err, codes.PermissionDenied, "admin")

		must(r.trust.SetTrust(t.Context(), &metav1.SetTrustRequest{Access: metav1.Access_ACCESS_MIXED.Enum()}))(t)
		_, err = r.trust.RotateSealKey(t.Context(), q)
		wantCode(t, err, codes.FailedPrecondition, "not closed")
		if record := r.sealRecord(); record.Current != "" {
			t.Errorf("a refused call has stored %+v", record)
		}
	})
}

// TestSealKeyNextBind: an exposed generated secret changes at the next bind, and stays valid while its host is logged in.
func TestSealKeyNextBind(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newSealRig(t, 1, 0)
		r.rotate(false)
		r.awaitProgress("")
		if !logsIn(r.host) {
			t.Fatal("the host is refused")
		}
		renewed := r.bindHost()
		if renewed.Config.ChapSecret == r.host.Config.ChapSecret || !logsIn(r.host) || r.kindsToChange() != "binding" {
			t.Errorf("after a bind while the host is logged in, the list is %q", r.kindsToChange())
		}
		r.host.Logout()
		if again := r.bindHost(); again.Config.ChapSecret != renewed.Config.ChapSecret || logsIn(r.host) || !logsIn(renewed) || r.kindsToChange() != "" {
			t.Errorf("after a bind of the idle volume, the list is %q", r.kindsToChange())
		}
	})
}

// TestSealKeyAndRestore: a backup from before the replacement is restored under the new key, by a metaserver that has seen the
// replacement or has only the recovery key file. A later backup needs the new key.
func TestSealKeyAndRestore(t *testing.T) {
	testenv.Slow(t)
	simulate(t, func(t *testing.T) {
		r := newSealRig(t, 1, 0)
		before, _ := save(t, r.Admin)
		r.rotate(false)
		key := r.expectReplaced(r.first)
		_, text := r.recoveryKey()
		after, _ := save(t, r.Admin)
		for n, file := range [][]byte{before, after} {
			info := must(metaserver.ReadBackup(bytes.NewReader(file)))(t)
			if info.Unseals(r.first) != (n == 0) || info.Unseals(key.Seal) != (n == 1) {
				t.Errorf("backup %d opens with the wrong key", n)
			}
		}
		forget := func() {
			for _, name := range []string{"seal.key", "seal-keys.json"} {
				_ = os.Remove(filepath.Join(r.meta.Machine.IdentityDir, name))
			}
		}
		for _, onlyFile := range []bool{false, true} {
			r.meta.Stop()
			loseEtcd(r.Etcd)
			if onlyFile {
				forget()
				writeSealKeyFile(t, r.SealKeyFile, text)
			}
			r.meta.Start()
			r.Await("the restore", time.Minute, func() error {
				_, err := restore(t.Context(), r.Admin, before, true)
				return err
			})
			if now := r.expectReplaced(r.first); !bytes.Equal(now.Seal, key.Seal) || r.kindsToChange() != "binding" {
				t.Errorf("after the restore the list is %q", r.kindsToChange())
			}
			r.Await("the confirmation that any restore needs", time.Minute, func() error {
				_, err := r.Admin.AcceptVolume(t.Context(), &metav1.AcceptVolumeRequest{Name: "v"})
				return err
			})
			eventually(t, "the host logs in", func() bool { return logsIn(r.host) })
		}

		// Now the key is lost.
		r.meta.Stop()
		forget()
		writeSealKeyFile(t, r.SealKeyFile, strings.Repeat("b2", 32))
		r.meta.Config.AcceptLostSecrets = true
		r.start()
		r.AwaitAlarm(alarm.LostSecretsAccepted.ID, time.Minute)
		if changes := r.awaitProgress("").GetChanges(); len(changes) != 1 || !changes[0].GetLost() {
			t.Errorf("the list is %v", changes)
		}
		r.meta.Config.AcceptLostSecrets = false
		r.restart()
		if !logsIn(r.bindHost()) {
			t.Error("the host is refused after a new bind")
		}
	})
}

func writeSealKeyFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}
