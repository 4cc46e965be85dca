//go:build e2e

package machines

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/storage/blockstore/inspect"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// From level-7 on, the machine m3 of an archive has missed the last writes to two volumes. The other machines have retained the
// log of loggedVolume. Of copiedVolume, m3 has received a part of a raft snapshot.
const (
	loggedVolume = "logged"
	// loggedWrites is more than the tailEntries that a checkpoint leaves in the log if no replica lacks them.
	loggedWrites, tailEntries = 1100, 1024

	copiedVolume = "copied"
	copiedBytes  = 8 << 20
	// Each of copiedRounds overwrites copiedChangedBytes. Together they exceed the volume and a log's tail of 16 MiB, so that the
	// log is not retained.
	copiedRounds, copiedChangedBytes = 5, copiedBytes / 4 * 3
	// The raft snapshot is interrupted after copiedReceivedBytes. Its last part may be incomplete.
	copiedReceivedBytes, snapshotPartBytes = 3 << 20, 1 << 20
	// leafBytes is the unit in which a raft snapshot omits unchanged data.
	leafBytes = 256 << 10
)

// textBlock returns data that begins with a text, and compresses well.
func textBlock(size int, text ...any) []byte {
	block := bytes.Repeat([]byte{'.'}, size)
	copy(block, fmt.Sprintln(text...))
	return block
}

// writeLogged passes the writes of loggedVolume to a function.
func writeLogged(write func(at int, data []byte)) {
	for n := range loggedWrites {
		write(n*layout.BlockSize%keptVolumeBytes, textBlock(layout.BlockSize, loggedVolume, n))
	}
}

// writeCopied passes one round of the writes of copiedVolume to a function. Only round 0 writes every fourth leaf.
func writeCopied(round int, write func(at int, data []byte)) {
	for leaf := range copiedBytes / leafBytes {
		if round == 0 || leaf%4 != 0 {
			write(leaf*leafBytes, textBlock(leafBytes, copiedVolume, round, leaf))
		}
	}
}

// leaveMachineBehind stops m3 with an interrupted raft snapshot, and writes what the other machines retain for it.
func (in *installations) leaveMachineBehind(manifest keptManifest) {
	m3 := in.machines[2]
	copied := in.open(manifest.OtherLogins[copiedVolume], 0)
	defer copied.Close()
	writeCopied(0, copied.write)
	awaitCheckpoints(in.machines[:3]...)
	m3.stopDaemons()
	for round := 1; round <= copiedRounds; round++ {
		writeCopied(round, copied.write)
	}
	awaitCheckpoints(in.machines[:2]...)

	system(in.t, "tc", "qdisc", "add", "dev", m3.link, "root", "tbf", "rate", "2mbit", "burst", "64k", "latency", "100ms")
	m3.run("setsid -f ashlar machine run >>/var/log/boot.log 2>&1 </dev/null")
	m3.awaitMetric("space_incoming_bytes", func(n int) bool { return n >= copiedReceivedBytes })
	system(in.t, "ip", "link", "set", m3.link, "down")
	m3.stopDaemons()

	logged := in.open(manifest.OtherLogins[loggedVolume], 0)
	defer logged.Close()
	writeLogged(logged.write)
	awaitCheckpoints(in.machines[:2]...)
}

// stopDaemons stops the machine's service as a shutdown does.
func (m *machine) stopDaemons() {
	m.t.Helper()
	m.run("p=$(" + processes("machine.run.($|--config)") + " | head -1); kill ${p#/proc/}")
	m.retry(`[ -z "$(` + processes(".") + `)" ]`)
}

// awaitCheckpoints waits until the indexes of the machines' disks have all writes.
func awaitCheckpoints(machines ...*machine) {
	for _, m := range machines {
		m.awaitMetric("overlay_bytes", func(n int) bool { return n == 0 })
	}
}

// metric returns a metric of the machine's first chunkserver.
func (m *machine) metric(name string) (int, error) {
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: hangGuard}
	request, err := http.NewRequestWithContext(m.t.Context(), http.MethodGet, "http://"+m.address+":7600/metrics", http.NoBody)
	if err != nil {
		return 0, err
	}
	response, err := client.Do(request)
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	_, rest, _ := strings.Cut(string(text), "\nashlar_chunkserver_"+name+" ")
	line, _, _ := strings.Cut(rest, "\n")
	value, parseErr := strconv.ParseFloat(line, 64)
	return int(value), errors.Join(err, parseErr)
}

func (m *machine) awaitMetric(name string, ok func(int) bool) {
	m.t.Helper()
	eventually(m.t, m.name+"'s metric "+name, func() error {
		value, err := m.metric(name)
		if err == nil && !ok(value) {
			return fmt.Errorf("it is %d", value)
		}
		return err
	})
}

// checkpoints returns the log index of each copyset's last checkpoint on a machine of the archive.
func (in *installations) checkpoints(machine string) map[layout.CopysetID]uint64 {
	store, err := inspect.Open(vfs.OS(), filepath.Join(in.dir, machine, "srv/d1/store"), nil)
	e2e.Must(in.t, err)
	defer store.Close()
	e2e.Must(in.t, store.Walk(in.t.Context(), nil, func(f inspect.Finding) { in.t.Errorf("%s: %s", machine, f.Text) }))
	indexes := map[layout.CopysetID]uint64{}
	for _, c := range store.Copysets() {
		indexes[c.ID] = c.Index
	}
	return indexes
}

// laggingCopysets returns the copysets of loggedVolume and copiedVolume. It checks that m3 lacks entries of the first that only
// their retention has kept in the log.
func (in *installations) laggingCopysets() (lagging []layout.CopysetID) {
	m1, m2, m3 := in.checkpoints("m1"), in.checkpoints("m2"), in.checkpoints("m3")
	beyondTail := 0
	for id, index := range m3 {
		others := min(m1[id], m2[id])
		if others > index+tailEntries {
			beyondTail++
		}
		if others >= index+copiedRounds*copiedChangedBytes/keptPiece {
			lagging = append(lagging, id)
		}
	}
	if len(lagging) != 2 || beyondTail != 1 {
		in.t.Fatalf("m3 lags in the copysets %v, and in %d by more than a log's tail; want 2 and 1", lagging, beyondTail)
	}
	return lagging
}

// checkCatchUp checks that m3 gets the retained entries, and only the rest of the raft snapshot.
func (in *installations) checkCatchUp(want keptManifest, lagging []layout.CopysetID) {
	m3 := in.machines[2]
	m3.awaitMetric("log_entries_total", func(n int) bool { return n >= loggedWrites })
	m3.awaitMetric("space_incoming_bytes", func(n int) bool { return n == 0 })
	for _, id := range lagging {
		in.checkIdentical(id)
	}

	sent := 0
	for _, m := range in.machines[:2] {
		n, err := m.metric("sent_snapshot_bytes_total")
		e2e.Must(in.t, err)
		sent += n
	}
	const most = copiedChangedBytes - copiedReceivedBytes + snapshotPartBytes
	in.t.Logf("raft snapshots took %d bytes", sent)
	if sent == 0 || sent > most {
		in.t.Errorf("want the rest of the interrupted raft snapshot, which has at most %d bytes", most)
	}
	in.checkMissedWrites(want)
}

// checkIdentical waits until all three replicas of a copyset can be compared, and checks that they are equal.
func (in *installations) checkIdentical(id layout.CopysetID) {
	var result struct {
		Equal    bool
		Replicas []struct{ Digest string }
	}
	eventually(in.t, "a comparison of three replicas", func() error {
		out, _, err := in.primary.try(fmt.Sprintf("ashlar copyset verify %d -o json", id))
		if json.Unmarshal([]byte(out), &result) != nil || len(result.Replicas) != 3 {
			return errors.Join(errors.New(out), err)
		}
		return nil
	})
	if !result.Equal {
		in.t.Errorf("the replicas of copyset %d differ: %v", id, result.Replicas)
	}
}

// checkMissedWrites compares the volumes in which m3 was behind.
func (in *installations) checkMissedWrites(want keptManifest) {
	logged, copied := make([]byte, keptVolumeBytes), make([]byte, copiedBytes)
	writeLogged(func(at int, data []byte) { copy(logged[at:], data) })
	for round := range 1 + copiedRounds {
		writeCopied(round, func(at int, data []byte) { copy(copied[at:], data) })
	}
	for volume, content := range map[string][]byte{loggedVolume: logged, copiedVolume: copied} {
		disk := in.open(want.OtherLogins[volume], 0)
		if !bytes.Equal(disk.read(len(content)), content) {
			in.t.Errorf("%s lacks its content", volume)
		}
		disk.Close()
	}
}
