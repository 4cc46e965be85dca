package scenario

import (
	"bytes"
	"compress/gzip"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator/peer"
)

// recoverySettings are those of both clusters in a test of "cluster recover".
const recoverySettings = "small metaserver.trash-keep=0s"

// recoverySite is a cluster with the repository "offsite".
type recoverySite struct{ *rack }

func newRecoverySite(r *rack) *recoverySite {
	r.run("repository add offsite $DIR/repository --key-file $DIR/key")
	return &recoverySite{r}
}

// killAll kills all daemons, and stops etcd.
func (s *recoverySite) killAll() {
	for _, d := range s.Daemons() {
		d.Kill()
	}
	s.Etcd.Stop()
}

// chapTarget maps the volume db to a new target that requires mutual CHAP.
func (s *recoverySite) chapTarget() *peer.CHAP {
	c := &peer.CHAP{Name: targetPrefix + "db", Initiator: hostName, User: "host", Secret: "secret-of-host", TargetUser: "target", Mutual: "secret-of-target"}
	must(s.t, os.WriteFile(s.script.Dir+"/in", []byte(c.Secret), 0o600))
	must(s.t, os.WriteFile(s.script.Dir+"/out", []byte(c.Mutual), 0o600))
	s.run("target create %s", c.Name)
	s.run("target map %s --lun 0 --volume db", c.Name)
	s.run("target allow %s --initiator * --chap-user %s --chap-secret-file $DIR/in --mutual-user %s --mutual-secret-file $DIR/out", c.Name, c.User, c.TargetUser)
	return c
}

// checkExtractedMetadata gets the cluster's metadata from the repository alone.
func (s *recoverySite) checkExtractedMetadata(texts ...string) {
	s.run("backup extract-metadata $DIR/records.gz --repository-url $DIR/repository --key-file $DIR/key")
	packed, err := os.ReadFile(s.script.Dir + "/records.gz")
	must(s.t, err)
	reader, err := gzip.NewReader(bytes.NewReader(packed))
	must(s.t, err)
	records, err := io.ReadAll(reader)
	must(s.t, err)
	says(s.t, string(records), texts...)
}

// recover runs "cluster recover", and returns its steps as "KIND NAME ACTION" lines.
func (s *recoverySite) recover(flags string) (steps string) {
	s.t.Helper()
	var out struct {
		Steps []struct{ Kind, Subject, Action string }
	}
	s.decode("cluster recover "+flags, &out)
	for _, step := range out.Steps {
		steps += step.Kind + " " + step.Subject + " " + step.Action + "\n"
	}
	return steps
}

// awaitDocuments waits until the repository has the current description and metadata.
func (s *recoverySite) awaitDocuments() {
	time.Sleep(time.Millisecond) // commands take no virtual time
	since := time.Now().UnixMilli()
	s.run("volume limit log --weight 200") // otherwise they may be current already
	s.await("the repository has the metadata", func() bool {
		var all []struct {
			MetadataUnixMs int64 `json:"metadata_unix_ms"`
		}
		s.decode("repository list", &all)
		return all[0].MetadataUnixMs >= since
	})
}

// login logs in with mutual CHAP.
func (s *recoverySite) login(c *peer.CHAP, secret string) (*peer.Peer, error) {
	p := (&peer.Target{Portal: s.Gateways[0].Address, Name: c.Name, Initiator: c.Initiator}).Dial(s.t)
	return p, p.Login(wire.Login{Initiator: c.Initiator, Target: c.Name, User: c.User, Secret: secret, MutualSecret: c.Mutual})
}

// disk logs in, and returns the session with the designator of LUN 0.
func (s *recoverySite) disk(c *peer.CHAP) (p *peer.Peer, naa []byte) {
	s.t.Helper()
	p, err := s.login(c, c.Secret)
	must(s.t, err)
	p.MustReady()
	page := p.Good([]byte{peer.Inquiry, 1, 0x83, 4, 0, 0}, 1024, nil).Data
	for rest := page[4:]; len(rest) >= 4; rest = rest[4+int(rest[3]):] {
		if rest[1]&0x3f == 3 { // the logical unit's NAA designator
			return p, rest[4 : 4+int(rest[3])]
		}
	}
	s.t.Fatalf("no NAA designator in % x", page)
	return nil, nil
}

// populate creates the volumes db and log with a backup, a limit, a schedule and a target.
func (s *recoverySite) populate() (c *peer.CHAP, naa []byte) {
	s.run("volume create db --size 16MiB")
	s.run("volume create log --size 8MiB")
	c = s.chapTarget()
	s.run("target map %s --lun 3 --volume log --read-only", c.Name)
	s.run("volume limit db --iops 5000")
	p, naa := s.disk(c)
	p.Store(2048, 512, peer.Pattern(1<<20, 7))
	p.Leave()
	s.run("volume snapshot schedule db,log --every 1d --at 03:00 --keep 7d --backup offsite --keep-backups 30d")
	s.run("backup create db,log --wait")
	return c, naa
}

// expectVolumes checks that a host finds what populate has made.
func (s *recoverySite) expectVolumes(c *peer.CHAP, naa []byte) {
	s.t.Helper()
	if _, err := s.login(c, "not-the-secret"); err == nil {
		s.t.Error("a wrong CHAP secret is accepted")
	}
	p, got := s.disk(c)
	if !bytes.Equal(got, naa) {
		s.t.Errorf("the NAA designator is %x, and was %x", got, naa)
	}
	p.Holds(2048, 512, peer.Pattern(1<<20, 7))
	p.Store(0, 512, peer.Pattern(4096, 8))
	p.Leave()
	says(s.t, s.run("target show %s", c.Name), "log", "read-only")
	says(s.t, s.run("volume show db -o json"), "5000")
	says(s.t, s.run("volume snapshot schedule"), "db,log", "03:00", "7d", "offsite", "30d")
}

// expectRecovered is expectVolumes, and checks that nothing is left to recover.
func (s *recoverySite) expectRecovered(c *peer.CHAP, naa []byte) {
	s.t.Helper()
	s.expectVolumes(c, naa)
	if steps := s.recover(""); strings.Contains(steps, " create\n") || strings.Contains(steps, " fail\n") {
		s.t.Errorf("something is left to recover:\n%s", steps)
	}
}

// TestRecoverCluster destroys a cluster, and recovers it in a new one that is restarted before the volumes are
// complete.
func TestRecoverCluster(t *testing.T) {
	mainScenario(t, func(t *testing.T) {
		old := newRecoverySite(newRack(t, recoverySettings))
		c, naa := old.populate()
		old.run("volume create gone --size 8MiB")
		old.run("backup create gone --wait")
		old.run("volume delete gone")
		old.run("volume create scratch --size 8MiB")
		old.awaitDocuments()
		old.killAll()
		old.checkExtractedMetadata(`"ashlar":"records"`, `"scratch"`)

		s := newRecoverySite(old.second(recoverySettings))
		says(t, s.recover(""), "volume db create", "volume log create", "volume gone skip", "volume scratch skip", "lun "+c.Name+"/3 create")
		s.run("cluster recover")
		if out := s.run("target list") + s.run("volume list"); strings.Contains(out, "db") {
			t.Fatalf("the plan has changed the cluster:\n%s", out)
		}

		s.run("volume create log --size 8MiB")
		s.refused("cluster recover --apply --wait") // a name is taken
		says(t, s.recover(""), "volume db keep", "volume log fail", "schedule db skip")
		s.run("volume rename log unrelated")
		s.unexport("db")
		s.run("volume delete db --now")

		// The restores cannot end while the chunkservers are stopped.
		for _, chunkserver := range s.Chunkservers {
			chunkserver.Kill()
		}
		says(t, s.recover("--apply"), "volume db create", "volume log create", "target "+c.Name+" keep")
		s.killAll()
		s.Etcd.Start()
		for _, d := range s.Daemons() {
			d.Start()
		}
		s.Gateways[0].AwaitReady()
		s.await("the schedule is back", func() bool { return strings.Contains(s.run("volume snapshot schedule"), "db,log") })
		s.await("the gateway has the target", func() bool {
			p, err := s.login(c, c.Secret)
			return err == nil && p.MustDo([]byte{peer.Inquiry, 0, 0, 0, 36, 0}, 36, nil).Data[0] == 0
		})
		s.expectRecovered(c, naa)
		says(t, s.recover("--deleted --apply --wait"), "volume gone create")
	})
}

// TestRecoverStandbySite gives promoted volumes their targets, and restores nothing else.
func TestRecoverStandbySite(t *testing.T) {
	scenario(t, func(t *testing.T) {
		old := newRecoverySite(newRack(t, recoverySettings))
		c, naa := old.populate()
		old.run("volume create other --size 8MiB")
		old.run("backup create other --wait")
		s := newRecoverySite(old.second(recoverySettings))
		s.run("standby create --volumes db,log")
		s.await("the standby has a backup", func() bool {
			var all []struct{ Applied string }
			s.decode("standby list", &all)
			return all[0].Applied != ""
		})
		old.awaitDocuments()
		old.killAll()

		says(t, s.recover("--no-restore"), "volume db skip", "lun "+c.Name+"/0 skip")
		s.run("standby promote db,log")
		says(t, s.recover("--no-restore --apply --wait"), "volume db keep", "volume other skip", "lun "+c.Name+"/0 create")
		says(t, s.recover("--apply --wait"), "volume other create", "lun "+c.Name+"/0 keep")
		s.expectRecovered(c, naa)
	})
}

// TestRecoverBindings: a host of a lost cluster logs in to the recovered one with the name and secret that it has.
func TestRecoverBindings(t *testing.T) {
	scenario(t, func(t *testing.T) {
		lost := newRecoverySite(newRack(t, recoverySettings))
		lost.run("volume create log --size 64MiB")
		bind := func(s *recoverySite) *metav1.BindVolumeReply {
			reply, err := s.Admin.BindVolume(t.Context(), &metav1.BindVolumeRequest{Volume: "log", Host: "node-1"})
			must(t, err)
			return reply
		}
		before := bind(lost)
		lost.run("target create esx --host esx01=iqn.1998-01.com.vmware:esx01")
		members := func(s *recoverySite) *metav1.ShowHostSecretsReply {
			reply, err := s.Admin.ShowHostSecrets(t.Context(), &metav1.ShowHostSecretsRequest{Iqn: "esx", Host: "esx01"})
			must(t, err)
			return reply
		}
		group := members(lost)
		c := &peer.CHAP{
			Name: before.GetBinding().GetTarget(), Initiator: before.GetBinding().GetInitiator(),
			User: before.GetCredentials().GetChapUser(), Secret: before.GetCredentials().GetChapSecret(),
		}
		p, _ := lost.disk(c)
		p.Store(0, 512, peer.Pattern(4096, 7))
		lost.run("backup create log --wait")
		lost.awaitDocuments()
		lost.killAll()

		s := newRecoverySite(lost.second(recoverySettings))
		s.recover("--apply --wait")
		s.await("the volume is bound", func() bool { return strings.Contains(s.run("volume show log"), "node-1") })
		if !proto.Equal(members(s), group) || group.GetInitiators()[0].GetChapSecret() == "" {
			t.Error("the host group has not kept its host's name and generated secret")
		}
		after := bind(s)
		if !proto.Equal(after.GetCredentials(), before.GetCredentials()) || after.GetBinding().GetNumber() == 0 {
			t.Errorf("the binding was %v, and is %v", before.GetBinding(), after.GetBinding())
		}
		p, _ = s.disk(c)
		p.Holds(0, 512, peer.Pattern(4096, 7))
	})
}

// TestRecoverAddsNoWriter: a promoted volume that has got a new host is not given to its former ones too. Sharing that the lost
// cluster had returns, also if one of its hosts was bound here first.
func TestRecoverAddsNoWriter(t *testing.T) {
	scenario(t, func(t *testing.T) {
		old := newRecoverySite(newRack(t, recoverySettings))
		old.run("volume create db --size 8MiB")
		old.run("volume create log --size 8MiB")
		group := old.createGroup("esx --host " + hostName + ".a")
		old.run("target map esx db log")
		old.run("volume bind log --to %s.b --shared", hostName)
		old.run("backup create db,log --wait")
		s := newRecoverySite(old.second(recoverySettings))
		s.run("standby create --volumes db,log --wait")
		old.awaitDocuments()
		old.killAll()

		s.run("standby promote db,log")
		s.run("volume bind db --to %s.b", hostName)
		s.run("volume bind log --to %s.b", hostName)
		says(t, s.recover("--no-restore --apply --wait"), "lun "+group+"/0 skip", "lun "+group+"/1 create")
		if db, log := s.shown("db").GetMappedTo(), s.shown("log").GetMappedTo(); len(db) != 1 || len(log) != 2 {
			t.Errorf("db is mapped to %v, and log to %v", db, log)
		}
		s.run("volume unbind db")
		says(t, s.recover("--no-restore --apply --wait"), "lun "+group+"/0 create")
	})
}

// TestRecoverWaitsForGateways: the command does not report LUNs that a gateway has yet to learn of.
func TestRecoverWaitsForGateways(t *testing.T) {
	scenario(t, func(t *testing.T) {
		old := newRecoverySite(newRack(t, recoverySettings))
		c, naa := old.populate()
		old.awaitDocuments()
		old.killAll()

		s := newRecoverySite(old.second(recoverySettings))
		s.recover("--apply --wait")
		s.unexport("db")
		s.Gateways[0].Isolate()
		heal := time.AfterFunc(2*time.Second, s.Heal)
		s.recover("--apply --wait")
		if heal.Stop() {
			t.Fatal("the command has not waited for the gateway")
		}
		s.expectVolumes(c, naa)
	})
}
