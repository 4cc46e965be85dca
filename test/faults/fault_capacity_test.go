//go:build e2e

package faults

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

// TestFaultCapacityModel lets disks fill, arrive, fail and change zones at random, while a host writes. After each round,
// an administrator who only follows the status's remedies has to reach a healthy cluster, with the right data.
// E2E_SEED is the first seed, and E2E_ROUNDS the number of clusters.
func TestFaultCapacityModel(t *testing.T) {
	first := e2e.Number(t, "E2E_SEED", 1)
	for seed := first; seed < first+e2e.Number(t, "E2E_ROUNDS", 1); seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			m := &capacityModel{
				rack: newRack(t), rnd: rand.New(rand.NewPCG(uint64(seed), 0)), ids: map[uint64]*rackDisk{}, places: map[uint64]*rackDisk{},
			}
			for i := range 3 + m.rnd.IntN(2) {
				m.add(modelZones[i], m.someSize())
			}
			m.host = newModelHost(t, m.volume("data", fmt.Sprint(modelPieces*e2e.PieceLen)), uint64(seed))
			for range 3 {
				m.host.start()
				for range 2 + m.rnd.IntN(3) {
					m.event()
				}
				m.followRemedies()
				m.host.stop()
				m.host.verify(false, false)
				if t.Failed() {
					return
				}
			}
		})
	}
}

var modelZones = []string{"a", "b", "c", "d"}

type capacityModel struct {
	*rack
	rnd  *rand.Rand
	host *modelHost
	// ids has the chunkservers whose data still exists.
	ids map[uint64]*rackDisk
	// places has every chunkserver that ever ran.
	places    map[uint64]*rackDisk
	snapshots int
}

func (m *capacityModel) someSize() int64 { return int64(576+64*m.rnd.IntN(5)) << 20 }

func (m *capacityModel) add(zone string, size int64) {
	d := m.addDisk(zone, size)
	m.t.Logf("chunkserver %d arrives in zone %s with %d MiB", m.note(d), zone, size>>20)
}

// note records the chunkserver that has just started on a new disk, and returns its id.
func (m *capacityModel) note(d *rackDisk) uint64 {
	id := m.id(d)

	m.ids[id], m.places[id] = d, d
	return id
}

func (m *capacityModel) running(d *rackDisk) bool {
	select {
	case <-m.daemons[d.name].ended:
		return false
	default:
		return true
	}
}

// event makes one thing happen, and lets the host write for a moment.
func (m *capacityModel) event() {
	var up []uint64
	for id, d := range m.ids {
		if m.running(d) {
			up = append(up, id)
		}
	}
	slices.Sort(up)
	kind := m.rnd.IntN(12)
	pick := m.rnd.IntN(1 << 20)
	zone := modelZones[m.rnd.IntN(len(modelZones))]
	size := m.someSize()
	pause := time.Duration(m.rnd.IntN(4000)) * time.Millisecond
	if len(up) == 0 {
		m.add(zone, size)
		return
	}
	id := up[pick%len(up)]
	switch d := m.ids[id]; kind {
	case 0, 1, 2:
		m.t.Logf("the host fills the volume: %s", m.host.fill(20*time.Second))
	case 3:
		m.add(zone, size)
	case 4, 5:
		m.t.Logf("chunkserver %d loses its disk", id)
		m.kill(d.name)
		delete(m.ids, id)
	case 6:
		m.replace(id)
	case 7:
		m.t.Logf("chunkserver %d crashes", id)
		m.kill(d.name)
	case 8, 9:
		m.t.Logf("chunkserver %d moves from zone %s to %s", id, d.zone, zone)
		m.kill(d.name)
		d.zone = zone
		m.startDisk(d)
	case 10:
		m.snapshots++
		out, err := m.command("m1", fmt.Sprintf("volume snapshot create data --name s%d --timeout 5s", m.snapshots)).CombinedOutput()
		m.t.Logf("a snapshot: %v, %.100s", err, out)
	case 11:
		name := []string{"m1/metaserver", "m2/metaserver"}[pick%2]
		m.t.Logf("%s restarts", name)
		e2e.Must(m.t, m.daemons[name].cmd.Process.Signal(syscall.SIGTERM))
		<-m.daemons[name].ended
		m.launch(name)
	}
	time.Sleep(pause)
}

func (m *capacityModel) replace(id uint64) {
	d := m.places[id]
	delete(m.ids, id)
	m.replaceDisk(d)
	m.t.Logf("the disk of chunkserver %d is replaced, and becomes chunkserver %d", id, m.note(d))
}

// followRemedies does what the alarms say, until the cluster has stayed healthy for longer than it takes to notice a
// chunkserver that is down. It acts only on advice that has been unchanged for a few seconds.
func (m *capacityModel) followRemedies() {
	const limit, steady, settled = 6 * time.Minute, 4 * time.Second, 8 * time.Second
	const disksMax = 7 // advice that asks for more new disks than this does not help
	began := time.Now()
	troubled := time.Now()
	since := map[string]time.Time{}
	disks := len(m.disks)
	for ; time.Since(troubled) < settled; time.Sleep(500 * time.Millisecond) {
		if e2e.Elapsed(began) > limit || len(m.disks) > disks+disksMax {
			m.t.Fatalf("the remedies do not lead to a healthy cluster:\n%s%s%s%s", m.run("cluster status"), m.run("cluster tasks"),
				m.run("chunkserver list"), m.run("copyset list"))
		}
		s := m.status()
		seen := map[string]time.Time{}
		if !s.Healthy {
			troubled = time.Now()
		}
		for _, a := range s.Alarms {
			key := a.ID + a.Remedy
			seen[key] = since[key]
			if seen[key].IsZero() {
				seen[key] = time.Now()
			}
			if time.Since(seen[key]) >= steady && m.follow(a.ID, a.Remedy) {
				m.t.Logf("  followed %s: %s %s", a.ID, a.Text, a.Remedy)
				clear(seen)
				break
			}
		}
		since = seen
	}
	m.t.Logf("healthy after %v", (time.Since(began) - settled).Round(time.Second))
}

var (
	remedyStart   = regexp.MustCompile(`(?:Restart|restart|Start) chunkservers? (\d+(?:, \d+)*)`)
	remedyCommand = regexp.MustCompile(`ashlar (cluster salvage(?: --lost [\d,]+)?|volume accept --all|chunkserver (?:drain|remove) \d+)(?:$|[).;:])`)
	remedyReplace = regexp.MustCompile(`Restart chunkserver (\d+)\. If its disk is lost, replace the disk`)
	remedyOther   = regexp.MustCompile(`[Aa]dd a chunkserver to pool "default"(?: in a zone other than (\w(?:, \w\b)*))?|Start one with a new disk`)
	remedyZone    = regexp.MustCompile(`add a disk to zone (\w)`)
)

// follow carries out the first step of a remedy that is possible, and reports whether there was one.
func (m *capacityModel) follow(alarm, remedy string) (acted bool) {
	for _, match := range remedyStart.FindAllStringSubmatch(remedy, -1) {
		for text := range strings.SplitSeq(match[1], ", ") {
			if d := m.ids[parseID(m.t, text)]; d != nil && !m.running(d) {
				m.startDisk(d)
				acted = true
			}
		}
	}
	const roomy = 1280 << 20
	switch other := remedyOther.FindStringSubmatch(remedy); {
	case acted:
	case alarm == "volume-lost-blocks":
		m.host.stop()
		m.host.verify(false, true)
	case remedyReplace.MatchString(remedy):
		m.replace(parseID(m.t, remedyReplace.FindStringSubmatch(remedy)[1]))
	case other != nil:
		m.add(modelZones[slices.IndexFunc(modelZones, func(z string) bool { return !strings.Contains(other[1], z) })], roomy)
	case remedyCommand.MatchString(remedy):
		for _, match := range remedyCommand.FindAllStringSubmatch(remedy, -1) {
			m.runRemedy(match[1])
		}
	case remedyZone.MatchString(remedy) && !m.moving():
		m.add(remedyZone.FindStringSubmatch(remedy)[1], roomy)
	default:
		return false
	}
	return true
}

// moving reports whether replicas are being moved.
func (m *capacityModel) moving() bool {
	var tasks []struct{ Kind string }
	e2e.Must(m.t, json.Unmarshal([]byte(m.run("cluster tasks -o json")), &tasks))
	return slices.ContainsFunc(tasks, func(t struct{ Kind string }) bool { return t.Kind == "move" })
}

func (m *capacityModel) runRemedy(line string) {
	switch {
	case strings.HasPrefix(line, "cluster salvage"):
		m.t.Log(m.run("%s", line))
		m.t.Log(m.run("%s --apply", line))
	case strings.HasPrefix(line, "volume accept"):
		m.host.stop()
		m.run("%s", line)
		m.host.verify(true, strings.Contains(m.run("volume show data -o json"), `"lost"`))
		m.host.start()
	default:
		m.run("%s", line)
	}
}

func parseID(t *testing.T, text string) uint64 {
	id, err := strconv.ParseUint(text, 10, 64)
	e2e.Must(t, err)
	return id
}
