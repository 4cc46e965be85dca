//go:build e2e

package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/scripts/e2e/initiator"
	"github.com/ashlar-storage/ashlar/scripts/e2e/load"
	"github.com/ashlar-storage/ashlar/scripts/freeport"
)

// salvageRack returns a rack with three disks in three zones.
func salvageRack(t *testing.T) *rack {
	r := newRack(t, "down-after: 3s")
	for _, zone := range []string{"a", "b", "c"} {
		r.addDisk(zone, diskSize)
	}
	return r
}

var (
	planCommand  = regexp.MustCompile(`ashlar (cluster salvage --lost [0-9,]+)$`)
	applyCommand = regexp.MustCompile(`ashlar (cluster salvage .*--apply)`)
)

// salvage waits until the status names a salvage of the lost chunkservers, runs the commands that are printed up to the end
// of the salvage, and returns the output of the last one.
func (r *rack) salvage(lost string) string {
	r.t.Helper()
	var command string
	s := r.awaitStatus("the status names the salvage", time.Minute, func(s rackStatus) bool {
		for _, a := range s.Alarms {
			if m := planCommand.FindStringSubmatch(a.Remedy); m != nil && a.ID == "no-quorum" {
				command = m[1]
			}
		}
		return strings.HasSuffix(command, " "+lost)
	})
	r.t.Log(strings.Join(s.Problems, "\n"))
	plan := r.run("%s", command)
	m := applyCommand.FindStringSubmatch(plan)
	if m == nil {
		r.t.Fatalf("the plan names no command:\n%s", plan)
	}
	began := time.Now()
	out := r.run("%s", m[1])
	r.t.Logf("after %v:\n%s", time.Since(began), out)
	return out
}

func (r *rack) awaitHealthy() {
	r.t.Helper()
	r.awaitStatus("healthy", 3*time.Minute, func(s rackStatus) bool { return s.Healthy })
}

// TestFaultTwoDisksLost loses two of three disks under load, and follows only the printed commands. The survivor has every
// acknowledged write. A volume in another pool is not disturbed.
func TestFaultTwoDisksLost(t *testing.T) {
	long(t)
	r := salvageRack(t)
	host := startLoadOn(t, r.volume("db", "256M"), mixed)
	r.run("pool create other --replicas 1")
	r.addDisk("a", diskSize, "pool: other")
	r.await("the other volume is created", func() bool { return r.command("m1", "volume create web --size 256M --pool other").Run() == nil })
	bystander := startLoadOn(t, r.export("web"), mixed)
	r.awaitHealthy()

	r.kill(r.disks[0].name)
	host.flow(200)
	r.run("volume snapshot create db --name before") // after it, the two remaining replicas have all that was acknowledged
	host.flow(200)
	r.kill(r.disks[1].name)
	r.replaceDisk(r.disks[0])
	r.replaceDisk(r.disks[1])
	bystander.flow(200)
	says(t, r.salvage("1,2"), "ashlar volume accept --all", "fsck")
	bystander.flow(200)
	r.refused("m1", "cluster salvage --lost 1,2 --apply", "No copyset needs a salvage")
	says(t, r.run("volume list"), "to be accepted")
	says(t, r.run("cluster audit"), "Salvage: finish")
	says(t, r.run("volume accept --all"), "volume db accepted")
	host.flow(200)
	r.awaitHealthy()

	host.stop()
	if report := host.l.Report(); len(report.Errors) == 0 || len(report.Violations) > 0 {
		t.Errorf("the host must get errors, and no wrong data: %v %v", &report, report.Violations)
	}
	r.kill(r.disks[2].name) // the new replicas have everything
	host.verify("after the salvage")
	says(t, r.run("volume snapshot list db"), "before")
	bystander.stop()
	bystander.check("the other pool", 0)
	bystander.verify("the other pool")
}

// salvageProbe is the length of the piece at the start of each chunk that the tests write.
const salvageProbe, salvageChunk, salvageChunks = 64 << 10, 16 << 20, 8

// eachChunk calls f with a session and the address of each chunk.
func eachChunk(t *testing.T, c *load.Client, f func(ctx context.Context, s *initiator.Session, lba uint64) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	c.Close()
	s, err := c.Session(ctx)
	must(t, err)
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

// TestFaultStaleSurvivor salvages from a replica that was down while hosts wrote and a volume was deleted. The gateway hangs
// until the volume is accepted, and the lost chunkservers come back, also after a restore of older metadata.
func TestFaultStaleSurvivor(t *testing.T) {
	long(t)
	r := salvageRack(t)
	db, gone := r.volume("db", "128M"), r.volume("gone", "128M")
	defer db.Close()
	r.awaitHealthy()
	r.kill(r.disks[0].name) // so that the third disk has these writes
	writeChunks(t, db, 1)
	writeChunks(t, gone, 1)
	gone.Close()
	r.startDisk(r.disks[0])
	r.awaitHealthy()
	r.kill(r.disks[2].name)
	writeChunks(t, db, 2)
	r.run("target unmap iqn.2026-11.dev.ashlar.test:gone --lun 0")
	r.run("volume delete gone --now")
	r.await("the deletion is complete", func() bool { return !strings.Contains(r.run("volume list"), "gone") })
	r.run("cluster backup %s", r.path("backup.gz"))
	r.kill(r.disks[0].name, r.disks[1].name)
	s, err := db.Session(t.Context())
	must(t, err)
	waiting := make(chan error, 1)
	go func() { waiting <- s.Write(t.Context(), 0, 512, bytes.Repeat([]byte{3}, salvageProbe)) }()
	r.await("the write waits", func() bool { return strings.Contains(r.run("session list -o json"), `"in_flight": 1`) })
	gateway := r.daemons["g1/gateway"].cmd.Process
	must(t, gateway.Signal(syscall.SIGSTOP))
	r.kill("m1/metaserver", "m2/metaserver") // the gateway's stream ends, so it misses all exports but the last
	r.start("m1/metaserver", "m2/metaserver")

	r.refused("m1", "cluster salvage --lost 1,2 --apply", "Chunkserver 3 may have more recent data", "Start chunkserver 3")
	r.startDisk(r.disks[2])
	says(t, r.salvage("1,2"), "lacks what was written while it was down", "Gateway g1 cannot be reached")
	r.run("volume accept db")
	must(t, gateway.Signal(syscall.SIGCONT))
	select {
	case err := <-waiting:
		if t.Log("the waiting write:", err); err == nil || initiator.Retryable(err) {
			t.Errorf("the write that waited through the salvage: %v", err)
		}
	case <-time.After(time.Minute):
		t.Fatal("the write still waits")
	}
	expectChunks(t, db, 1)
	writeChunks(t, db, 4)

	refused := func() {
		t.Helper()
		for _, d := range r.disks[:2] {
			r.launch(d.name)
		}
		for _, d := range r.disks[:2] {
			select {
			case <-r.daemons[d.name].ended:
			case <-time.After(time.Minute):
				t.Fatalf("%s runs again", d.name)
			}
			says(t, r.log(d.name), "was declared lost by a salvage")
		}
		expectChunks(t, db, 4)
	}
	refused()
	r.loseEtcd()
	r.run("cluster restore %s --older", r.path("backup.gz"))
	refused()

	r.replaceDisk(r.disks[0])
	r.replaceDisk(r.disks[1])
	r.awaitHealthy()
	if notes := strings.Join(r.status().Notes, "\n"); strings.Contains(notes, "volume purge") {
		t.Errorf("the deleted volume is back: %s", notes)
	}
	r.kill(r.disks[2].name)
	expectChunks(t, db, 4)
}

// TestFaultAllDisksLost salvages copysets without a survivor, in the console. Their blocks fail until they are written.
func TestFaultAllDisksLost(t *testing.T) {
	long(t)
	r := salvageRack(t)
	db := r.volume("db", "128M")
	defer db.Close()
	writeChunks(t, db, 1)
	r.kill(r.disks[0].name, r.disks[1].name, r.disks[2].name)
	for _, d := range r.disks {
		r.replaceDisk(d)
	}
	console := r.console()
	var plan string
	r.await("the console has a plan", func() bool {
		plan = httpText(console, "/salvage?lost=1,2,3")
		return strings.Contains(plan, "to confirm")
	})
	says(t, plan, "ALL DATA THERE IS LOST", "salvage 1,2,3")
	form := url.Values{"do": {"apply"}, "lost": {"1,2,3"}, "typed": {"yes"}}
	says(t, postForm(t, console, form), "Nothing was changed")
	form.Set("typed", "salvage 1,2,3")
	says(t, postForm(t, console, form), "does not agree to lose its data")
	form.Set("empty", regexp.MustCompile(`name="empty" value="([0-9,]+)"`).FindStringSubmatch(plan)[1])
	says(t, postForm(t, console, form), "Salvage started")
	r.await("the volume is accepted", func() bool {
		return strings.Contains(httpText(console, "/salvage"), "Volumes to accept") &&
			strings.Contains(postForm(t, console, url.Values{"do": {"accept"}, "name": {"db"}}), "Volume accepted")
	})
	eachChunk(t, db, func(ctx context.Context, s *initiator.Session, lba uint64) error {
		if err := s.Read(ctx, lba, 512, make([]byte, salvageProbe)); !errors.As(err, new(*initiator.StatusError)) || initiator.Retryable(err) {
			return fmt.Errorf("reading lost block %d: %w", lba, err)
		}
		return nil
	})
	writeChunks(t, db, 2)
	expectChunks(t, db, 2)
	r.run("target unmap iqn.2026-11.dev.ashlar.test:db --lun 0")
	r.run("volume delete db --now")
	r.awaitHealthy()
}

// console starts a console, and returns its address.
func (r *rack) console() string {
	address := freeport.Address(r.t)
	cmd := r.command("m1", "console --listen "+address)
	must(r.t, cmd.Start())
	r.t.Cleanup(func() { _ = cmd.Wait() }) // the test's context has ended it
	return address
}

// postForm submits a form of the console's Salvage page, and returns the next page.
func postForm(t *testing.T, console string, form url.Values) string {
	t.Helper()
	r, err := http.PostForm("http://"+console+"/salvage", form)
	must(t, err)
	defer r.Body.Close()
	page, err := io.ReadAll(r.Body)
	must(t, err)
	return string(page)
}

// loseEtcd starts etcd again without its data.
func (r *rack) loseEtcd() {
	r.kill("m1/etcd")
	must(r.t, os.RemoveAll(r.path("m1/etcd")))
	r.start("m1/etcd")
	r.await("the metaservers notice", func() bool {
		out, _ := r.command("m1", "cluster status --timeout 3s").CombinedOutput()
		return strings.Contains(string(out), "cluster restore")
	})
}
