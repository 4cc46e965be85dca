//go:build e2e

package machines

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/storage/level"
)

const (
	imageBytes   = 4 << 20
	imagesTarget = "iqn.2026-11.com.example:images"
	imagesHost   = "iqn.2026-11.com.example:images-host"
)

// images are volumes and snapshots with the bytes that each must have.
type images struct {
	t *testing.T
	m *machine
	// program runs the commands.
	program string
	// want has the bytes by VOLUME or VOLUME@SNAPSHOT.
	want map[string][]byte
	luns map[string]uint16
}

func (s *images) run(format string, args ...any) string {
	s.t.Helper()
	return s.m.run(s.program + " " + fmt.Sprintf(format, args...) + s.m.meta())
}

// add maps a new volume.
func (s *images) add(volume string, content []byte) {
	s.t.Helper()
	s.want[volume], s.luns[volume] = slices.Clone(content), uint16(len(s.luns))
	s.run("target map %s --lun %d --volume %s", imagesTarget, s.luns[volume], volume)
}

// use runs f in a new session, until the target does not ask for a retry.
func (s *images) use(volume string, f func(context.Context, *initiator.Session) error) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), hangGuard)
	defer cancel()
	session, err := initiator.Dial(ctx, initiator.Config{Portal: s.m.address + ":3260", Target: imagesTarget, LUN: s.luns[volume], Name: imagesHost})
	e2e.Must(s.t, err)
	defer session.Logout(ctx)
	eventually(s.t, "a command for "+volume, func() error {
		if err = f(ctx, session); initiator.Retryable(err) {
			return err
		}
		return nil
	})
	e2e.Must(s.t, err)
}

// change overwrites one range of a volume and unmaps another. Both depend on step, and are not aligned to 4 KiB.
func (s *images) change(volume string, step int) {
	s.t.Helper()
	const length = 200 << 10
	written, unmapped := step*(150<<10), imageBytes-length-step*(150<<10)
	data := s.want[volume][written : written+length]
	_, _ = rand.Read(data)
	s.use(volume, func(ctx context.Context, h *initiator.Session) error {
		return h.Write(ctx, uint64(written/512), 512, data)
	})
	clear(s.want[volume][unmapped : unmapped+length])
	s.use(volume, func(ctx context.Context, h *initiator.Session) error {
		return h.Unmap(ctx, uint64(unmapped/512), length/512)
	})
}

func (s *images) snapshot(name string, volumes ...string) {
	s.t.Helper()
	s.run("volume snapshot create %s --name %s", strings.Join(volumes, ","), name)
	for _, v := range volumes {
		s.want[v+"@"+name] = slices.Clone(s.want[v])
	}
}

func (s *images) clone(snapshot, volume string) {
	s.t.Helper()
	s.run("volume clone %s %s", snapshot, volume)
	s.add(volume, s.want[snapshot])
}

func (s *images) rollback(volume, to, keepAs string) {
	s.t.Helper()
	s.run("volume rollback %s --to %s --keep-as %s --attached", volume, to, keepAs)
	s.want[volume+"@"+keepAs], s.want[volume] = s.want[volume], slices.Clone(s.want[volume+"@"+to])
}

// verify reads each volume as a host, and exports each snapshot.
func (s *images) verify(when string) {
	s.t.Helper()
	for name, want := range s.want {
		got := make([]byte, len(want))
		if strings.Contains(name, "@") {
			got = []byte(s.run("volume export %s -", name))
		} else {
			for at := 0; at < len(got); at += 1 << 20 {
				s.use(name, func(ctx context.Context, h *initiator.Session) error {
					return h.Read(ctx, uint64(at/512), 512, got[at:at+1<<20])
				})
			}
		}
		if !bytes.Equal(got, want) {
			s.t.Errorf("%s: %s has other bytes", when, name)
		}
	}
	s.t.Logf("%s: verified %d volumes and snapshots", when, len(s.want))
}

// newImages creates an import, a chain of clones, a flattened clone, a clone of a deleted snapshot, a group snapshot and a rollback.
func newImages(m *machine, program string) *images {
	s := &images{t: m.t, m: m, program: program, want: map[string][]byte{}, luns: map[string]uint16{}}
	s.run("target create %s", imagesTarget)
	s.run("target allow %s --initiator %s", imagesTarget, imagesHost)
	golden := make([]byte, imageBytes)
	_, _ = rand.Read(golden)
	e2e.Must(m.t, os.WriteFile(m.path("/run/golden.raw"), golden, 0o600))
	s.run("volume create golden --from /run/golden.raw --chunk-size 1M")
	s.add("golden", golden)
	s.snapshot("v1", "golden")
	s.change("golden", 1)
	s.snapshot("v2", "golden")
	s.clone("golden@v1", "orphan")
	s.clone("golden@v2", "child")
	s.clone("golden@v2", "flat")
	s.run("volume snapshot delete golden@v1")
	delete(s.want, "golden@v1")
	s.change("child", 2)
	s.change("flat", 3)
	s.snapshot("group", "child", "flat")
	s.run("volume flatten flat --wait")
	s.clone("child@group", "grandchild")
	s.change("grandchild", 4)
	s.change("child", 5)
	s.rollback("child", "group", "undone")
	s.change("child", 6)
	return s
}

// previousCluster is a cluster of the previous release that was started by hand, with images, a schedule, and a host with two paths.
type previousCluster struct {
	old      string
	machines []*machine
	images   *images
	host     *host
	release  func()
	// steps counts the calls of work.
	steps int
}

func startPreviousCluster(t *testing.T, closed bool) *previousCluster {
	old, m1, m2, m3 := startPreviousRelease(t, closed)
	c := &previousCluster{old: old, machines: []*machine{m1, m2, m3}}
	c.images = newImages(m3, old)

	// The host's volume has a base too, and a schedule.
	c.host = attach(t, adoptedHost, adoptedTarget, m1.address+":3260", m2.address+":3260")
	c.host.awaitIO()
	c.host.stop()
	c.images.run("volume snapshot create v --name base")
	c.images.run("volume rollback v --to base --attached")
	c.host.start()
	c.images.run("volume snapshot schedule v,orphan --every 1m --keep 100")
	began := time.Now()
	c.release = holdPaths(t, m1, m2)
	m1.awaitLogin(began)
	m2.awaitLogin(began)
	c.host.verify("the previous release")
	c.images.verify("the previous release")
	return c
}

// awaitLogin waits until the host has logged in at the machine's gateway after the given time. For a moment after a restart, the list
// still has the sessions of the stopped gateway.
func (m *machine) awaitLogin(after time.Time) {
	m.t.Helper()
	eventually(m.t, "a login at "+m.name, func() error {
		var all []struct {
			Since int64 `json:"since_unix_ms"`
		}
		m.runJSON(fmt.Sprintf("ashlar session list --gateway gateway-%d --initiator %s", m.number, adoptedHost)+m.meta(), &all)
		for _, s := range all {
			if s.Since >= after.UnixMilli() {
				return nil
			}
		}
		return fmt.Errorf("the logins are from %v", all)
	})
}

// work adds a snapshot and a clone, whichever releases are running.
func (c *previousCluster) work(after string) {
	c.host.t.Helper()
	c.steps++
	name := fmt.Sprint("step-", c.steps)
	c.images.change("grandchild", 6+c.steps)
	c.images.snapshot(name, "grandchild")
	c.images.clone("grandchild@"+name, name)
	c.host.verify(after)
}

// scheduled returns the scheduled snapshots of a volume.
func (c *previousCluster) scheduled(volume string) (names []string) {
	m := c.machines[0]
	m.t.Helper()
	var all []struct{ Name string }
	m.runJSON("ashlar volume snapshot list "+volume+m.meta(), &all)
	for _, s := range all {
		if strings.HasPrefix(s.Name, "auto-") {
			names = append(names, s.Name)
		}
	}
	return names
}

// finish raises the feature level, and checks that everything of the previous release is intact and can still be used.
func (c *previousCluster) finish(t *testing.T) {
	m1 := c.machines[0]
	s := c.images
	s.program = "ashlar"
	c.wantLevel(level.Oldest)
	s.verify("before the finish")
	before := c.scheduled("orphan")
	m1.retry("ashlar cluster upgrade finish" + m1.meta())
	c.wantLevel(level.Newest)
	c.work("finished")
	s.rollback("child", "undone", "redone")
	s.run("volume flatten grandchild --wait")
	eventually(t, "the schedule's next snapshot", func() error {
		if now := c.scheduled("orphan"); len(before) == 0 || len(now) == len(before) {
			return fmt.Errorf("it had %q, and has %q", before, now)
		}
		return nil
	})
	s.run("volume snapshot schedule v,orphan --off")
	for _, name := range c.scheduled("orphan") {
		s.want["orphan@"+name] = s.want["orphan"]
	}
	s.verify("after the finish")
	c.host.verify("at the end")
	c.release()
	c.host.stop()
	var copysets []struct{ ID int }
	m1.runJSON("ashlar copyset list"+m1.meta(), &copysets)
	for _, copyset := range copysets {
		s.run("copyset verify %d", copyset.ID)
	}
	m1.retry("ashlar cluster status --check" + m1.meta())
}

func (c *previousCluster) wantLevel(want level.Level) {
	m := c.machines[0]
	m.t.Helper()
	var status struct{ Level level.Level }
	m.runJSON("ashlar cluster upgrade status"+m.meta(), &status)
	if status.Level != want {
		m.t.Fatalf("the feature level is %d, want %d", status.Level, want)
	}
}

// TestFaultPreviousReleaseAdopted upgrades a closed cluster of the previous release by adoption. A host with two paths sees no error,
// and all snapshots and clones keep their bytes.
func TestFaultPreviousReleaseAdopted(t *testing.T) {
	c := startPreviousCluster(t, true)
	for _, m := range c.machines {
		m.adopt("")
		c.work("adopted " + m.name)
	}
	c.finish(t)
	cutPower(c.machines...)
	for _, m := range c.machines {
		m.boot()
	}
	c.machines[0].awaitHealthy()
	c.images.verify("after a power cut")
}

// TestFaultPreviousReleaseByHand upgrades an open cluster of the previous release by the manual's steps for daemons that were started
// by hand, goes back, and upgrades it again.
func TestFaultPreviousReleaseByHand(t *testing.T) {
	c := startPreviousCluster(t, false)
	c.restartAll("ashlar")
	c.restartAll(c.old)
	c.images.verify("downgraded")
	c.restartAll("ashlar")
	c.finish(t)
}

// restartAll restarts the daemons with a program, one at a time.
func (c *previousCluster) restartAll(program string) {
	m1 := c.machines[0]
	healthy := func() { m1.retry("ashlar cluster status --check" + m1.meta()) }
	m1.restartByHand(program, "etcd")
	healthy()
	for _, m := range c.standbysFirst() {
		m.restartByHand(program, "metaserver")
		healthy()
	}
	c.work("the metaservers run " + program)
	for _, m := range c.machines {
		m.restartByHand(program, "chunkserver")
		healthy()
	}
	c.work("the chunkservers run " + program)
	for i, m := range c.machines {
		began := time.Now()
		m.restartByHand(program, "gateway")
		healthy()
		if i < 2 {
			m.awaitLogin(began)
		}
	}
	c.work("the gateways run " + program)
}

// standbysFirst returns the machines, with that of the active metaserver last.
func (c *previousCluster) standbysFirst() []*machine {
	m1 := c.machines[0]
	var status struct {
		Metaservers []struct {
			Address string
			Active  bool
		}
	}
	m1.runJSON("ashlar cluster status"+m1.meta(), &status)
	for _, s := range status.Metaservers {
		i := slices.IndexFunc(c.machines, func(m *machine) bool { return s.Address == m.address+":7400" })
		if s.Active {
			return slices.Concat(c.machines[:i], c.machines[i+1:], c.machines[i:i+1])
		}
	}
	m1.t.Fatalf("no metaserver is active: %v", status)
	return nil
}

// restartByHand stops a daemon of startByHand, starts it with a program, and waits until it is ready.
func (m *machine) restartByHand(program, role string) {
	m.t.Helper()
	m.run(fmt.Sprintf(`pid=$(grep -la 'config.%s[.]yaml' /proc/[0-9]*/cmdline | cut -d/ -f3); kill $pid && while [ -e /proc/$pid ]; do sleep 0.05; done`, role))
	config, err := os.ReadFile(m.path("/etc/ashlar/" + role + ".yaml"))
	e2e.Must(m.t, err)
	const open = "open: true\n" // the manual's step for a machine without a certificate; the previous release lacks the key
	text := strings.TrimPrefix(string(config), open)
	if program == "ashlar" && role != "gateway" {
		text = open + text
	}
	m.startByHand(program, role, text)
	if port, ok := map[string]int{"metaserver": 7440, "chunkserver": 7450, "gateway": 7480}[role]; ok {
		m.retry(fmt.Sprintf(`exec 3<>/dev/tcp/127.0.0.1/%d; printf 'GET /readyz HTTP/1.0\r\n\r\n' >&3; grep -x ready <&3`, port))
	}
}
