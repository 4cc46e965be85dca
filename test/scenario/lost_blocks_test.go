package scenario

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// The volumes of these tests have 24 chunks, each filled with one value. Their content is a string with a character for
// each chunk: the value, "0" for zeroes, or "?" if it is lost.
const (
	lossChunk  = 512 << 10
	lossChunks = 24
	lossSector = 512
)

// lossRack is a rack with a host for each volume.
type lossRack struct {
	*rack
	hosts map[string]*load.Client
}

func newLossRack(t *testing.T, settings ...string) *lossRack {
	r := &lossRack{newRack(t, append([]string{threeDisks, quickDown}, settings...)...), map[string]*load.Client{}}
	r.healthy()
	return r
}

func (r *lossRack) create(name string) {
	r.t.Helper()
	r.script.Must("wait ashlar volume create %s --size %d --chunk-size %d", name, lossChunks*lossChunk, lossChunk)
}

// do sends commands to a volume, and repeats them after a unit attention or while the volume is not available yet. It
// returns nil, or the sense data of a MEDIUM ERROR.
func (r *lossRack) do(volume string, f func(*initiator.Session) error) (err error) {
	r.t.Helper()
	if r.hosts[volume] == nil {
		r.hosts[volume] = r.export(volume)
	}
	ctx, cancel := context.WithTimeout(r.t.Context(), time.Minute)
	defer cancel()
	for ; ; time.Sleep(100 * time.Millisecond) {
		var s *initiator.Session
		if s, err = r.hosts[volume].Session(ctx); err == nil {
			stop := context.AfterFunc(ctx, s.Close)
			err = f(s)
			stop()
		}
		if status := new(initiator.StatusError); err == nil || errors.As(err, &status) && status.Key == 3 {
			return err
		}
		if ctx.Err() != nil {
			r.t.Fatalf("volume %s: %v", volume, err)
		}
	}
}

func (r *lossRack) write(volume string, offset int, data []byte) error {
	r.t.Helper()
	return r.do(volume, func(s *initiator.Session) error {
		return s.Write(r.t.Context(), uint64(offset/lossSector), lossSector, data)
	})
}

func (r *lossRack) fill(volume string, value byte) {
	r.t.Helper()
	for i := range lossChunks {
		must(r.t, r.write(volume, i*lossChunk, bytes.Repeat([]byte{value}, lossChunk)))
	}
}

// chunkValue returns the character for the data of a chunk, or "!" if it is not uniform.
func chunkValue(chunk []byte) byte {
	if bytes.Count(chunk, chunk[:1]) != len(chunk) {
		return '!'
	}
	return max(chunk[0], '0')
}

// content reads the first chunks of a volume.
func (r *lossRack) content(volume string, chunks int) string {
	r.t.Helper()
	out, buf := make([]byte, chunks), make([]byte, lossChunk)
	for i := range out {
		err := r.do(volume, func(s *initiator.Session) error {
			return s.Read(r.t.Context(), uint64(i*lossChunk/lossSector), lossSector, buf)
		})
		out[i] = chunkValue(buf)
		if err != nil {
			r.sense(err, "03/11/00")
			out[i] = '?'
		}
	}
	return string(out)
}

func (r *lossRack) sense(err error, want string) {
	r.t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		r.t.Errorf("got %v, want sense %s", err, want)
	}
}

// listed returns a content with the value, except in the lost ranges that a command lists.
func (r *lossRack) listed(command string, value byte) string {
	r.t.Helper()
	var shown struct {
		Lost struct {
			Bytes  int
			Ranges []struct {
				Offset int `json:"offset_bytes"`
				Length int `json:"length_bytes"`
			}
		}
	}
	r.await(command+" has counted the lost blocks", func() bool {
		text := r.run("%s -o json", command)
		return json.Unmarshal([]byte(text), &shown) == nil && !strings.Contains(text, `"lost"`) || shown.Lost.Bytes > 0
	})
	out := bytes.Repeat([]byte{value}, lossChunks)
	for _, c := range shown.Lost.Ranges {
		copy(out[c.Offset/lossChunk:], bytes.Repeat([]byte{'?'}, c.Length/lossChunk))
	}
	if shown.Lost.Bytes != bytes.Count(out, []byte{'?'})*lossChunk {
		r.t.Errorf("%s: %+v", command, shown)
	}
	return string(out)
}

// has checks a volume's content, and the lost ranges that "volume show" lists.
func (r *lossRack) has(volume, want string) {
	r.t.Helper()
	got := r.content(volume, len(want))
	listed := r.listed("volume show "+volume, '.')
	for i := range listed {
		if got != want || (listed[i] == '?') != (want[i] == '?') {
			r.t.Fatalf("volume %s has %s and lists %s, want %s", volume, got, listed, want)
		}
	}
}

// exported returns the content of a snapshot's export.
func (r *lossRack) exported(snapshot, flags string) (out string) {
	r.t.Helper()
	file := filepath.Join(r.script.Dir, "export.raw")
	r.run("volume export %s %s --force %s", snapshot, file, flags)
	data, err := os.ReadFile(file)
	must(r.t, err)
	for chunk := range slices.Chunk(data, lossChunk) {
		out += string(chunkValue(chunk))
	}
	return out
}

// salvageDisks kills chunkservers for good, starts others, and salvages the cluster.
func (r *lossRack) salvageDisks(lost []*testcluster.Chunkserver, start ...*testcluster.Chunkserver) {
	r.t.Helper()
	var ids []string
	for _, s := range lost {
		ids = append(ids, fmt.Sprint(r.id(s)))
	}
	for _, s := range lost {
		s.Kill()
	}
	for _, s := range start {
		restart(s)
	}
	line := "cluster salvage --lost " + strings.Join(ids, ",")
	r.script.Must("wait ashlar %s", line)
	r.run("%s --apply --yes", line)
	r.run("volume accept --all")
}

func isLossAlarm(a *metav1.Alarm) bool { return a.GetId() == "volume-lost-blocks" }

func (r *lossRack) awaitLossAlarm(volume string, raised bool) {
	r.t.Helper()
	ofVolume := func(a *metav1.Alarm) bool {
		return isLossAlarm(a) && strings.Contains(a.GetText(), "volume "+volume+" ")
	}
	r.AwaitStatus(fmt.Sprint("the alarm for ", volume, " is raised: ", raised), time.Minute, func(s clusterStatus) bool {
		return slices.ContainsFunc(s.GetAlarms(), ofVolume) == raised
	})
}

// freeAll deletes the volumes, and waits until the cluster is healthy and its disks are empty.
func (r *lossRack) freeAll(volumes ...string) {
	r.t.Helper()
	for _, name := range volumes {
		if r.hosts[name] != nil {
			r.hosts[name].Close()
			r.unexport(name)
		}
		r.run("volume delete %s --with-snapshots --now", name)
	}
	r.AwaitStatus("all space is free", 2*time.Minute, func(s clusterStatus) bool { return s.GetHealthy() && r.used() < lossChunk })
}

// TestLostBlocks: one of two disks of a pool with a single replica is lost. No reader gets bytes for its chunks, the
// other chunks are intact, and each remedy of the alarm ends it.
func TestLostBlocks(t *testing.T) {
	testenv.Slow(t)
	scenario(t, func(t *testing.T) {
		r := newLossRack(t, "chunkservers=2 metaserver.replicas=1")
		for _, name := range []string{"a", "old"} {
			r.create(name)
		}
		r.fill("a", 'a')
		r.run("volume snapshot create a@s")
		r.run("volume clone a@s b")
		r.fill("a", 'A')
		r.has("b", strings.Repeat("a", lossChunks))
		r.run("volume delete old")
		r.run("metadata backup $DIR/backup.gz")
		r.salvageDisks(r.Chunkservers[:1])

		now := r.listed("volume show a", 'A')
		with := func(value string) string { return strings.ReplaceAll(now, "A", value) }
		first := strings.Index(now, "?")
		if first < 0 || !strings.Contains(now, "A") {
			t.Fatalf("volume a lists %s", now)
		}
		r.has("a", now)
		r.has("b", with("a"))
		r.awaitLossAlarm("a", true)
		r.checkLostInConsole("a", fmt.Sprintf("%d + ", first*lossChunk))

		// Metadata from before the salvage learns of the loss from the copysets.
		r.loseMetadata("backup.gz")
		r.awaitLossAlarm("a", true)
		r.awaitLossAlarm("b", true)
		r.await("the volumes are reconciled", func() bool { return !strings.Contains(r.run("volume list --deleted -o json"), "reconciling") })
		r.run("volume undelete old")
		r.run("volume accept --all")
		if got := r.listed("volume show old", '0'); !strings.Contains(got, "?") || r.content("old", lossChunks) != got {
			t.Errorf("the volume from the trash lists %s", got)
		}

		says(t, r.run("volume snapshot list"), "has lost blocks")
		says(t, r.run("volume diff a --from s --to s"), "data lost")
		r.refused("volume export a@s $DIR/a.raw", fmt.Sprintf("at offset %d were lost", first*lossChunk), "--zero-lost")
		if listed, got := r.listed("volume snapshot show a@s", 'a'), r.exported("a@s", "--zero-lost"); listed != with("a") || got != strings.ReplaceAll(listed, "?", "0") {
			t.Errorf("the snapshot lists %s, and its export has %s", listed, got)
		}
		r.checkLostCommands("a", "b", first*lossChunk)

		// A clone of a later snapshot has the same lost blocks, and the same zeroes, before and after a flatten.
		must(t, r.do("a", func(s *initiator.Session) error {
			return s.Unmap(t.Context(), uint64(first*lossChunk/lossSector), lossChunk/lossSector)
		}))
		now = strings.Replace(now, "?", "0", 1)
		r.run("volume snapshot create a@t")
		cloned := r.try("volume clone a@t c")
		must(t, cloned.Err)
		says(t, cloned.Output, "was lost in a salvage")
		r.has("c", now)
		r.run("volume snapshot delete a@t")
		r.run("volume flatten c --wait")
		r.run("volume flatten b --wait")
		r.run("volume resize c --size %dKiB", 2*lossChunks*lossChunk>>10)
		r.has("c", now+strings.Repeat("0", lossChunks))

		r.fill("a", 'N')
		r.run("volume snapshot create a@good")
		r.awaitLossAlarm("a", false)
		r.run("volume rollback a --to s --attached")
		r.awaitLossAlarm("a", true)
		r.restartWithFsck(r.Chunkservers[1])
		r.has("a", strings.ReplaceAll(with("a"), "0", "?"))
		r.run("volume rollback a --to good --attached")
		r.has("a", strings.Repeat("N", lossChunks))
		r.awaitLossAlarm("a", false)
		r.freeAll("a", "b", "c", "old")
	})
}

// checkLostInConsole checks that the console's page of a volume has a lost range, and marks its snapshot.
func (r *lossRack) checkLostInConsole(volume, lostRange string) {
	console := r.startConsole("127.0.0.1:7490")
	defer console.stop()
	var page string
	r.await("the console lists the lost ranges", func() bool {
		page = console.page("/volume?name=" + volume)
		return strings.Contains(page, "Lost ranges")
	})
	says(r.t, page, "of the volume was lost in a salvage", lostRange, "has lost blocks")
}

// restartWithFsck kills the metaserver and a chunkserver, checks the disk, and starts them again.
func (r *lossRack) restartWithFsck(s *testcluster.Chunkserver) {
	r.t.Helper()
	r.Metaservers[0].Kill()
	s.Kill()
	report, err := r.Fsck(s)
	must(r.t, err)
	if report.Total > 0 || report.Verified == 0 {
		r.t.Errorf("fsck: %+v", report)
	}
	r.Metaservers[0].Start()
	restart(s)
}

// checkLostCommands sends the commands that need the content of the lost block at offset, and one that reports it.
func (r *lossRack) checkLostCommands(volume, other string, offset int) {
	ctx := r.t.Context()
	lba := uint64(offset / lossSector)
	sector := make([]byte, lossSector)
	r.sense(r.write(volume, offset, sector), "03/0c/00")
	r.sense(r.do(volume, func(s *initiator.Session) error { return s.CompareAndWrite(ctx, lba, sector, sector) }), "sense 03/")
	status := &initiator.Command{CDB: [16]byte{0x9e, 0x12, 13: 24}, In: make([]byte, 24)}
	binary.BigEndian.PutUint64(status.CDB[2:], lba)
	must(r.t, r.do(volume, func(s *initiator.Session) error { _, err := s.Do(ctx, status); return err }))
	if status.In[20]&0xf != 0 {
		r.t.Errorf("GET LBA STATUS of a lost block: % x", status.In)
	}
	d := r.disk(other, hostName, "", 9)
	defer d.Close()
	wantSense(r.t, d.put(xcopy(d, d, lossChunks*lossChunk)), "0a/0d/01")
}

// TestSurvivorMissedClones: the only survivor has missed snapshots, clones, a rollback, a flatten, an import and a
// deletion. It keeps what it has, and the rest is lost rather than wrong. Its new replicas agree with it.
func TestSurvivorMissedClones(t *testing.T) {
	testenv.Slow(t)
	scenario(t, func(t *testing.T) {
		r := newLossRack(t)
		all := func(value string) string { return strings.Repeat(value, lossChunks) }
		r.create("a")
		r.fill("a", '1')
		r.run("volume snapshot create a@one")
		r.run("volume clone a@one flat")
		r.fill("a", '2')
		r.run("volume snapshot create a@gone")
		r.fill("a", '3')
		r.compareAllReplicas() // all replicas have applied everything
		r.Chunkservers[2].Kill()

		r.run("volume snapshot create a@missed")
		r.run("volume clone a@missed b")
		r.run("volume clone a@gone c")
		r.run("volume snapshot delete a@gone")
		r.run("volume flatten flat --wait")
		r.run("volume rollback a --to one --attached --keep-as before")
		must(t, os.WriteFile(filepath.Join(r.script.Dir, "image.raw"), bytes.Repeat([]byte{'i'}, lossChunks*lossChunk), 0o600))
		r.run("volume create imported --from $DIR/image.raw --format raw")
		r.salvageDisks(r.Chunkservers[:2], r.Chunkservers[2])

		for name, want := range map[string]string{"a": "1", "b": "?", "c": "2", "flat": "1", "imported": "?"} {
			r.has(name, all(want))
		}
		for name, want := range map[string]string{"one": "1", "missed": "?", "before": "?"} {
			if got := r.listed("volume snapshot show a@"+name, '1'); got != all(want) {
				t.Errorf("snapshot %s lists %s", name, got)
			}
		}
		if got := r.exported("a@one", ""); got != all("1") {
			t.Errorf("the export has %s", got)
		}
		r.await("the flatten has been repeated", func() bool { return !strings.Contains(r.run("volume show flat"), "Inherits from") })
		r.has("flat", all("1"))

		r.addDisks("zone-1", "zone-2")
		r.AwaitStatus("only the lost blocks remain", 3*time.Minute, func(s clusterStatus) bool {
			return len(slices.DeleteFunc(s.GetAlarms(), isLossAlarm)) == 0
		})
		r.compareAllReplicas()
		r.Chunkservers[2].Kill()
		r.has("b", all("?"))
		r.has("c", all("2"))
		restart(r.Chunkservers[2])
		r.freeAll("a", "b", "c", "flat", "imported")
	})
}
