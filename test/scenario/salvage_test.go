package scenario

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

// quickDown makes the metaservers notice a lost chunkserver soon.
const quickDown = "metaserver.down-after=3s"

var (
	planCommand  = regexp.MustCompile(`ashlar (cluster salvage --lost [0-9,]+)$`)
	applyCommand = regexp.MustCompile(`ashlar (cluster salvage .*--apply)`)
)

// salvage waits until the status names a salvage of the lost chunkservers, runs the commands that are printed up to the end
// of the salvage, and returns the output of the last one.
func (r *rack) salvage(lost string) string {
	r.t.Helper()
	var command string
	r.AwaitStatus("the status names the salvage", time.Minute, func(s clusterStatus) bool {
		for _, a := range s.GetAlarms() {
			if m := planCommand.FindStringSubmatch(a.GetRemedy()); m != nil && a.GetId() == "no-quorum" {
				command = m[1]
			}
		}
		return strings.HasSuffix(command, " "+lost)
	})
	plan := r.run("%s", command)
	m := applyCommand.FindStringSubmatch(plan)
	if m == nil {
		r.t.Fatalf("the plan names no command:\n%s", plan)
	}
	return r.run("%s --yes", m[1])
}

// TestSalvageTwoDisksLost loses two of three disks under load, and follows only the printed commands. The survivor has every
// acknowledged write. A volume in another pool is not disturbed.
func TestSalvageTwoDisksLost(t *testing.T) {
	mainScenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks, quickDown)
		host := startLoad(t, r.volume("db", loadVolume))
		r.run("pool create other --replicas 1")
		r.addDisk("a", func(s *testcluster.Chunkserver) { s.Config.Pool = "other" })
		bystander := startLoad(t, r.volume("web", loadVolume+" --pool other"))
		r.healthy()

		r.Chunkservers[0].Kill()
		host.flow(50)
		r.run("volume snapshot create db --name before") // after it, the two remaining replicas have all that was acknowledged
		host.flow(50)
		r.Chunkservers[1].Kill()
		replaceDisk(r.Chunkservers[0])
		replaceDisk(r.Chunkservers[1])
		bystander.flow(50)
		says(t, r.salvage("1,2"), "ashlar volume accept --all", "fsck")
		bystander.flow(50)
		r.refused("cluster salvage --lost 1,2 --apply", "No copyset needs a salvage")
		says(t, r.run("volume list"), "to be accepted")
		says(t, r.run("cluster audit"), "Salvage: finish")
		says(t, r.run("volume accept --all"), "volume db accepted")
		host.flow(50)
		r.healthy()

		host.stop()
		if report := host.Report(); len(report.Errors) == 0 || len(report.Violations) > 0 {
			t.Errorf("the host must get errors, and no wrong data: %v %v", &report, report.Violations)
		}
		r.Chunkservers[2].Kill() // the new replicas have everything
		host.verify("after the salvage")
		says(t, r.run("volume snapshot list db"), "before")
		bystander.verify("the other pool")
	})
}

// salvageProbe is the length of the piece at the start of each chunk that the tests write.
const salvageProbe, salvageChunk, salvageChunks = 64 << 10, 16 << 20, 8

// eachChunk calls f with a session and the address of each chunk.
func eachChunk(t *testing.T, c *load.Client, f func(ctx context.Context, s *initiator.Session, lba uint64) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	c.Close()
	s := session(t, c)
	for i := range uint64(salvageChunks) {
		must(t, f(ctx, s, i*salvageChunk/512))
	}
}

func writeChunks(t *testing.T, c *load.Client, value byte) {
	t.Helper()
	eachChunk(t, c, func(ctx context.Context, s *initiator.Session, lba uint64) error {
		return s.Write(ctx, lba, 512, bytes.Repeat([]byte{value}, salvageProbe))
	})
}

func expectChunks(t *testing.T, c *load.Client, value byte) {
	t.Helper()
	eachChunk(t, c, func(ctx context.Context, s *initiator.Session, lba uint64) error {
		got := make([]byte, salvageProbe)
		if err := s.Read(ctx, lba, 512, got); err != nil || bytes.Count(got, []byte{value}) == len(got) {
			return err
		}
		return fmt.Errorf("block %d has %x…, want %x", lba, got[:4], value)
	})
}

// TestSalvageFromStaleSurvivor salvages from a replica that was down while hosts wrote and a volume was deleted. The
// gateway is cut off until the volume is accepted. The lost chunkservers come back, also after a restore of older metadata.
func TestSalvageFromStaleSurvivor(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks, "metaservers=2", quickDown)
		lost, survivor := r.Chunkservers[:2], r.Chunkservers[2]
		db := r.makeStaleSurvivor()
		r.run("metadata backup $DIR/backup.gz")
		for _, s := range lost {
			s.Kill()
		}
		s := session(t, db)
		waiting := make(chan error, 1)
		go func() {
			// The isolated gateway gets no reply to its ping, and may ask for a retry before it learns of the salvage.
			waiting <- again(t, func(ctx context.Context) error { return s.Write(ctx, 0, 512, bytes.Repeat([]byte{3}, salvageProbe)) })
		}()
		r.script.Must(`wait ashlar session list -o json | grep '"in_flight": 1'`)
		r.Gateways[0].Isolate()
		r.restartMetaservers() // the gateway's stream ends, so it misses all exports but the last

		r.refused("cluster salvage --lost 1,2 --apply", "Chunkserver 3 may have more recent data", "Start the daemon of disk 3")
		restart(survivor)
		says(t, r.salvage("1,2"), "lacks what was written while it was down", "Gateway gateway-1 cannot be reached")
		r.run("volume accept db")
		r.Heal()
		select {
		case err := <-waiting:
			if err == nil || initiator.Retryable(err) {
				t.Errorf("the write that waited through the salvage: %v", err)
			}
		case <-time.After(time.Minute):
			t.Fatal("the write still waits")
		}
		expectChunks(t, db, 1)
		writeChunks(t, db, 4)

		r.expectDeclaredLost(lost)
		expectChunks(t, db, 4)
		r.Etcd.Wipe()
		r.Etcd.Start()
		r.await("the metaservers notice", func() bool { return strings.Contains(r.try("cluster status --timeout 3s").Output, "ashlar recover") })
		r.run("recover --yes --metadata-file $DIR/backup.gz --older")
		r.expectDeclaredLost(lost)
		expectChunks(t, db, 4)

		for _, s := range lost {
			replaceDisk(s)
		}
		r.healthy()
		if notes := strings.Join(r.status().GetNotes(), "\n"); strings.Contains(notes, "volume purge") {
			t.Errorf("the deleted volume is back: %s", notes)
		}
		survivor.Kill()
		expectChunks(t, db, 4)
	})
}

// makeStaleSurvivor kills chunkserver 3. It has the value 1 in the volumes db and gone. The others have 2 in db, and gone
// is deleted.
func (r *rack) makeStaleSurvivor() (db *load.Client) {
	db = r.volume("db", "128M")
	gone := r.volume("gone", "128M")
	r.healthy()
	r.Chunkservers[0].Kill() // so that the third disk has these writes
	writeChunks(r.t, db, 1)
	writeChunks(r.t, gone, 1)
	gone.Close()
	restart(r.Chunkservers[0])
	r.healthy()
	r.Chunkservers[2].Kill()
	writeChunks(r.t, db, 2)
	r.unexport("gone")
	r.run("volume delete gone --now")
	r.await("the end of the deletion", func() bool { return !strings.Contains(r.run("volume list"), "gone") })
	return db
}

// expectDeclaredLost starts chunkservers, which must exit by themselves.
func (r *rack) expectDeclaredLost(lost []*testcluster.Chunkserver) {
	r.t.Helper()
	for _, s := range lost {
		s.Start()
	}
	for _, s := range lost {
		r.await("the exit of "+s.Name, func() bool { return !s.Running() })
		says(r.t, fmt.Sprint(s.Err()), "was declared lost by a salvage")
	}
}

// TestSalvageWithoutSurvivor salvages copysets without a survivor, in the console. Their blocks fail until they are written.
func TestSalvageWithoutSurvivor(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks, quickDown)
		db := r.volume("db", "128M")
		writeChunks(t, db, 1)
		for _, s := range r.Chunkservers {
			s.Kill()
		}
		for _, s := range r.Chunkservers {
			replaceDisk(s)
		}
		console := r.startConsole("127.0.0.1:7490")
		var plan string
		r.await("the console has a plan", func() bool {
			plan = console.page("/salvage?lost=1,2,3")
			return strings.Contains(plan, "to confirm")
		})
		says(t, plan, "ALL DATA THERE IS LOST", "salvage 1,2,3")
		form := url.Values{"do": {"apply"}, "lost": {"1,2,3"}, "typed": {"yes"}}
		says(t, console.submit("/salvage", form), "Nothing was changed")
		form.Set("typed", "salvage 1,2,3")
		says(t, console.submit("/salvage", form), "does not agree to lose its data")
		form.Set("empty", regexp.MustCompile(`name="empty" value="([0-9,]+)"`).FindStringSubmatch(plan)[1])
		says(t, console.submit("/salvage", form), "Salvage started")
		r.await("the volume is accepted", func() bool {
			return strings.Contains(console.page("/salvage"), "Volumes to accept") &&
				strings.Contains(console.submit("/salvage", url.Values{"do": {"accept"}, "name": {"db"}}), "Volume accepted")
		})
		eachChunk(t, db, func(ctx context.Context, s *initiator.Session, lba uint64) error {
			if err := s.Read(ctx, lba, 512, make([]byte, salvageProbe)); !errors.As(err, new(*initiator.StatusError)) || initiator.Retryable(err) {
				return fmt.Errorf("reading lost block %d: %w", lba, err)
			}
			return nil
		})
		writeChunks(t, db, 2)
		expectChunks(t, db, 2)
		r.unexport("db")
		r.run("volume delete db --now")
		r.healthy()
	})
}

// TestSalvageClosed salvages a closed cluster, in which every step needs a permission and the rebuild is encrypted:
// first from one survivor, then without any.
func TestSalvageClosed(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		r := newRack(t, closed, quickDown)
		r.run("cluster set encrypt-data on")
		client := r.volume("payroll", loadVolume)
		host := startLoad(t, client)
		host.verify("before")
		salvage := func(ids string, lost []*testcluster.Chunkserver) {
			t.Helper()
			client.Close()
			for _, s := range lost {
				s.Kill()
			}
			for _, s := range lost {
				replaceDisk(s)
			}
			line := "cluster salvage --lost " + ids
			r.await("the advice to salvage", func() bool { return strings.Contains(r.try("cluster status --verbose").Stdout, line) })
			r.refused(line + " --apply --identity-dir " + r.Machines[1].IdentityDir)
			r.run("%s --apply --yes", line)
			r.run("volume accept --all")
		}
		r.compareAllReplicas() // the survivor is then up to date
		salvage("1,2", r.Chunkservers[:2])
		r.healthy()
		host.verify("after the salvage")

		salvage("3,4,5", r.Chunkservers)
		says(t, r.run("volume show payroll -o json"), `"lost"`)
		r.unexport("payroll")
		r.run("volume delete payroll --now")
		r.healthy()
	})
}
