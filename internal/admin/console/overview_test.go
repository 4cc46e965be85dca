package console

import (
	"strings"
	"testing"
)

func TestOverviewOfHealthyCluster(t *testing.T) {
	f := newFake(t)
	f.reply("ClusterStatus", `copysets: 100 usable { pool: "a" replicas: 3 capacity: 4294967296 free: 1073741824 provisioned: 17179869184 }`)
	f.see("/", "", "Healthy Everything is running, and all data has 3 replicas.", "75 % used", "1 GiB of 4 GiB", "4.0 × the capacity")
	f.reply("ClusterStatus", `copysets: 100 copysets_degraded: 100 usable { pool: "a" replicas: 3 capacity: 1 provisioned: 17179869184 }`)
	f.see("/", "", "Nothing needs your attention", "Reduced for all data", "100 % used", "!the capacity", "!all data has")
}

func TestHealingLimitIsShown(t *testing.T) {
	const healing = `replicas: 3 healing { possible: true limit: 3221225472 in_use: 1073741824 }`
	f := newFake(t)
	f.reply("ClusterStatus", `usable { pool: "a" `+healing+` trend { healing_limit_in_seconds: 25200 } }`)
	f.see("/", "", "Self-healing up to 3", "after the loss of a machine", "reached in 7")
	f.reply("ListPools", `pools { name: "a" `+healing+` } pools { name: "b" healing {} }`)
	f.see("/pools", "", "Heals up to", "3 GiB", "1 GiB in use", "does not heal")
}

func TestIncidentAppearsOnce(t *testing.T) {
	f := newFake(t)
	f.reply("ClusterStatus", `
		machines { name: "m1" state: "down" } machines { name: "m3" state: "up" } volumes: 20
		alarms { id: "machine-down" severity: "warning" text: "M1 is down." remedy: "Start them." machine: "m1" }
		alarms { id: "no-quorum" severity: "critical" text: "No quorum." remedy: "Start them." }
		incidents {
			id: "machine-down" severity: "critical" title: "Machines m1 and m2 are down" impact: "I/O has stopped." remedy: "Start them. If not, wait."
			steps { text: "Start them." } steps { text: "If not, wait." }
			volumes: "db" volume_count: 12 hosts: "iqn.h" host_count: 1 alarms: [0, 1, 99]
		}`)
	for _, target := range []string{"/", "/machine?name=m1"} {
		page := f.see(target, "", "1 problem", "m1 and m2 are down", "I/O has stopped.", "db and 11 more", "2 alarms with this cause").Body.String()
		_, folded, _ := strings.Cut(page, "<details>")
		if strings.Count(page, "Start them.") != 1 || !strings.Contains(folded, "No quorum.") || !strings.Contains(page, "hosts?host=iqn.h") {
			t.Errorf("%s:\n%s", target, page)
		}
		if !strings.Contains(page, "<p>Start them.</p><p>If not, wait.</p>") {
			t.Errorf("%s: the next action is not apart from the others", target)
		}
	}
	f.see("/", "", "Volumes 12 of 20 affected", "Machines 1 of 2 up", "Open machine m1", "!salvage", "!Healthy")
	f.see("/machine?name=m3", "", "!m1 and m2 are down")
}

// TestWordingDoesNotChangeSteps: a step is one paragraph, however many sentences it has.
func TestWordingDoesNotChangeSteps(t *testing.T) {
	const (
		text    = `"Start it. If it hums, wait. See ashlar cluster tasks."`
		actions = `actions { command: "cluster tasks" }`
		parts   = `parts { text: "Start it. If it hums, wait. See " } parts { kind: "action" text: "ashlar cluster tasks" } parts { text: "." }`
		steps   = "steps { text: " + text + actions + parts + "}"
	)
	f := newFake(t)
	f.reply("ClusterStatus", `incidents { id: "machine-down" severity: "warning" title: "Down" remedy: `+text+actions+steps+"}")
	page := f.see("/", "", "Show the tasks").Body.String()
	if !strings.Contains(page, `<p>Start it. If it hums, wait. See <code class="command">`) {
		t.Error(page)
	}
}

func TestUnknownIsNotZero(t *testing.T) {
	f := newFake(t)
	const volume = `name: "db" size: 1024 allocated_unknown: true`
	f.reply("ClusterStatus", `usable { unknown: true } gateways { name: "g" } chunkservers { id: 1 usage_unknown: true capacity: 2048 }
		machines { name: "m1" disks { chunkserver: 1 usage_unknown: true capacity: 2048 } }`)
	f.reply("ListVolumes", "volumes {"+volume+"}")
	f.reply("ShowVolume", volume)
	f.reply("ListPools", `pools { name: "a" usable_unknown: true }`)
	for target, want := range map[string]string{
		"/": "Usable free space unknown", "/disks": "unknown of 2 KiB", "/machines": "unknown of 2 KiB unknown", "/gateways": "down unknown", "/pools": "a unknown",
		"/volumes": "1 KiB unknown", "/volume?name=db": "Written unknown Only in snapshots unknown", "/confirm?loss=delete&name=db": "an unknown amount",
	} {
		f.see(target, "", want, "! 0 %")
	}
}

func TestDiskNames(t *testing.T) {
	f := newFake(t)
	f.reply("ClusterStatus", `
		chunkservers { id: 1 location { machine: "m1" dir: "/a" device: "/dev/sdb" drives { serial: "S1" } } }
		chunkservers { id: 2 location { machine: "m2" dir: "/a" device: "/dev/sdb" } }
		chunkservers { id: 3 location { machine: "m2" dir: "/b" device: "/dev/sdb" } }
		chunkservers { id: 4 location { machine: "m3" dir: "/c" } }
		chunkservers { id: 5 address: "10.0.0.5:7500" }`)
	f.see("/disks", "", "m1 /dev/sdb ID 1", "serial S1", "m2 /dev/sdb #2", "m2 /dev/sdb #3", "m3 /c", "chunkserver 5 10.0.0.5:7500")
	f.see("/charts?kind=disk&id=1", "", "Disk m1 /dev/sdb")
}

func TestEncryptedDisk(t *testing.T) {
	f := newFake(t)
	f.reply("ClusterStatus", `
		chunkservers { id: 1 location { machine: "m1" dir: "/a" encrypted: true } }
		chunkservers { id: 2 location { machine: "m2" dir: "/a" } }`)
	f.see("/disks", "", "ID 1, encrypted", "!ID 2, encrypted")
	f.see("/charts?kind=disk&id=1", "", "Encrypted yes")
	f.see("/charts?kind=disk&id=2", "", "Encrypted no")
}

func TestOverviewSaysWhatIsNotBackedUp(t *testing.T) {
	const none = "No volume is being backed up"
	f := newFake(t)
	f.see("/", "", "!"+none)
	f.reply("ClusterStatus", `volumes: 2`)
	f.see("/", "", "Healthy", none, "Set up backups")
	f.reply("ListRepositories", `repositories { name: "theirs" read_only: true }`)
	f.see("/", "", none)
	f.reply("ListRepositories", `repositories { name: "far" }`)
	f.see("/", "", "!"+none, "!Set up backups")
}

func TestOneCopy(t *testing.T) {
	const since, text = "one_copy_since_unix_ms: 1000", "copy since 1970-01-01 00:00:01 UTC"
	f := newFake(t)
	f.reply("ClusterStatus", since+` ok_to_stop { machines: "m2" after_catch_up: "m1" seconds_left: 120 }`)
	f.see("/", "", text, "Ok to stop: only m2; m1 after the catch-up, in about 2 min")
	f.reply("ListPools", `pools { name: "a" replicas: 2 `+since+` }`)
	f.see("/pools", "", "Pool a has had one "+text)
	f.reply("ShowVolume", `name: "db" `+since)
	f.see("/volume?name=db", "", text)
	f.reply("ClusterStatus", `copysets: 1`)
	f.see("/", "", "!copy since")
}
