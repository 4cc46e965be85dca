package console

import (
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

// awaitText reloads a page until it has a text.
func (f *fake) awaitText(target, want string) {
	f.t.Helper()
	for end := time.Now().Add(3 * time.Minute); time.Now().Before(end); time.Sleep(time.Second) {
		if strings.Contains(f.see(target, "").Body.String(), want) {
			return
		}
	}
	f.see(target, "", want)
}

// submitAddition repeats the form that adds a disk, as the page's script does, until the response has a text.
func (f *fake) submitAddition(target, form, want string) {
	f.t.Helper()
	for range 30 {
		if body := f.see(target, form).Body.String(); !strings.Contains(body, "data-repeat") {
			if !strings.Contains(body, want) {
				f.t.Fatalf("%s: want %q in: %s", target, want, body)
			}
			return
		}
		time.Sleep(2 * time.Second)
	}
	f.t.Fatalf("%s stays pending", target)
}

// TestReplaceDisk has a real cluster, whose console has the rights of root.
func TestReplaceDisk(t *testing.T) {
	testcluster.Test(t, testcluster.Config{Metaservers: 1, Chunkservers: 3, DiskSize: 4 << 30}, func(t *testing.T, c *testcluster.Cluster) {
		f := &fake{t: t, c: &Console{o: Options{Anonymous: true}, pages: parsePages(), own: c.Client, open: c.Client}}
		agent := c.Machines[1].RunDiskAgent()
		machine := c.Machines[1].Name
		var id string
		list, err := c.Admin.ListDisks(t.Context(), &metav1.ListDisksRequest{})
		check(t, err)
		for _, d := range list.GetDisks() {
			if d.GetMachine() == machine {
				id = text(d.GetId())
			}
		}
		old := "DISK-" + id
		agent.SetHealth(old, &metav1.DriveHealth{State: apistate.DriveWorn, Reason: "has used 97 % of its rated life", WearPercent: new(uint32(97))})
		f.awaitText("/", "replace-disk?id="+id)
		f.see("/disks", "", testcluster.DriveModel+" serial "+old, "worn wear 97 %", "No free drives")
		f.see("/charts?kind=disk&id="+id, "", "The drive has used 97 % of its rated life.", "Wear 97 %", "!Temperature")
		f.see("/replace-disk?id="+id, "", "leave it in", "Plug a blank drive into "+machine)
		f.see("/remove?kind=chunkserver&name="+id, "do=remove&typed="+id, "Remove disk", "!Removal of disk") // its data has nowhere to go

		agent.PlugDevice(&metav1.OtherDevice{Serial: "USED", Reason: "has partitions"})
		agent.PlugDevice(&metav1.OtherDevice{Serial: "RAW", UnknownData: true, Reason: "has unknown data"})
		agent.Plug("NEW")
		f.awaitText("/replace-disk?id="+id, "serial=NEW")
		f.see("/replace-disk?id="+id, "", "Choose NEW", "!Choose USED", "It has partitions")
		f.see(address("/add-disk", "machine", machine, "serial", "USED"), "do=add&id=a", "only a blank drive can be added")
		f.see(address("/add-disk", "machine", machine, "serial", "RAW"), "do=add&id=raw", "has unknown data", "command line with --erase")
		confirmation := address("/add-disk", "machine", machine, "serial", "NEW", "replaces", id)
		f.see(confirmation, "", "Serial number NEW", "with the serial number "+old, "ashlar disk replace "+id+" NEW")
		f.submitAddition(confirmation, "do=add&id=b", "The new disk is in service")
		f.awaitText("/disk-removal?id="+id, "You can now pull")
		f.see("/disk-removal?id="+id, "", "The drive is erased", "pull the drive with the serial number "+old+" in "+machine)
		agent.Pull(old)

		agent.Plug("MORE")
		f.awaitText(machineAddress(machine), "serial=MORE")
		f.submitAddition(address("/add-disk", "machine", machine, "serial", "MORE"), "do=add&id=c", "Disk added")
		f.see("/disks", "", "serial NEW", "serial MORE", "No free drives")
	})
}

// withDisk returns a fake with a working disk and a free drive.
func withDisk(t *testing.T) *fake {
	f := newFake(t)
	f.reply("ClusterStatus", `chunkservers { id: 1 state: CHUNKSERVER_STATE_UP copysets: 4 location { machine: "m1" device: "/dev/sdb" drives { serial: "OLD" } } }`)
	f.reply("ListDisks", `disks { id: 1 machine: "m1" state: "ok" } devices { machine: "m1" device: "/dev/sdc" serial: "NEW" free: true }`)
	return f
}

func TestOnlyAFormFormats(t *testing.T) {
	const page = "/add-disk?machine=m1&serial=NEW"
	f := withDisk(t)
	f.see(page+"&do=add&id=a", "", "Format and add")
	f.called("AddDisk", "none")
	f.reply("AddDisk", `pending: true step: "formatting /dev/sdc"`)
	f.see(page, "do=add&id=a&pool=fast", "Formatting /dev/sdc", "Refresh", "!Format and add")
	f.called("AddDisk", `machine: "m1" serial: "NEW" pool: "fast" id: "a"`)
	f.reply("AddDisk", `disk { id: 2 } warnings: "The drive is slow."`)
	f.see(page, "do=add&id=a", "The drive is slow.", "is now disk 2")

	f.as("operator")
	f.see(page, "", "Only an admin can add a disk", "!Format and add")
	f.see("/disks", "", "serial NEW", "!Add NEW", "!Replace", "!Remove")
}

func TestRemoveDisk(t *testing.T) {
	const page = "/remove?kind=chunkserver&name=1"
	f := withDisk(t)
	f.see(page, "do=remove&typed=2", "to confirm, type 1", "serial number OLD", "moves to other disks first")
	f.called("RemoveDisk", "none")
	f.reply("ClusterStatus", `chunkservers { id: 1 state: CHUNKSERVER_STATE_DRAINING copysets: 3 }`)
	f.reply("ListDisks", `disks { id: 1 state: "removing" managed: true }`)
	f.reply("ListTasks", `tasks { kind: "drain" chunkserver: 1 done: 1 total: 4 } tasks { kind: "drain" chunkserver: 2 done: 3 total: 4 }`)
	f.see(page, "do=remove&typed=1", "25 %", "!75 %", "Leave the drive in", "Cancel the removal")
	f.called("RemoveDisk", "id: 1")
	f.see(page, "do=remove&typed=1&keep-data=on")
	f.called("RemoveDisk", "id: 1 keep_data: true")
	f.see("/disk-removal?id=1", "do=cancel", "Removal canceled")
	f.called("RemoveDisk", "id: 1 cancel: true")

	f.reply("ClusterStatus", `chunkservers { id: 1 state: CHUNKSERVER_STATE_DRAINING removing: true }`)
	f.reply("ListDisks", `disks { id: 1 state: "removing" releasable: true }`)
	f.see("/disk-removal?id=1", "", "Now stop chunkserver 1", "!Cancel the removal")

	f.reply("ClusterStatus", ``)
	f.reply("ListDisks", `erasures { disk: 1 state: "running" done_bytes: 1024 total_bytes: 4096 }`)
	f.see("/disk-removal?id=1", "", "while it is being erased", "!pull")
	f.reply("ListDisks", `erasures { disk: 1 state: "failed" error: "it is in use" }`)
	f.see("/disk-removal?id=1", "", "was not erased", "it is in use")
}

// TestRemoveDrainedMachine: the page does not call a machine removed whose drives are still being erased.
func TestRemoveDrainedMachine(t *testing.T) {
	const page = "/remove?kind=machine&name=m1"
	f := newFake(t)
	f.reply("ClusterStatus", `machines { id: "a" name: "m1" state: "up" drain { done: true } }`)
	f.reply("ListDisks", `erasures { disk: 1 state: "running" total_bytes: 4096 }`)
	f.reply("RemoveMachine", `erasing: 1`)
	f.see(page, "", "Do not erase the drives")
	f.see(page, "do=remove&typed=m1", "stays until its drives are erased", "while it is being erased")
	f.reply("RemoveMachine", ``)
	f.see(page, "do=remove&typed=m1&keep-data=on", "is being removed")
	f.called("RemoveMachine", `name: "a" confirmed: false keep_data: true`)
}

// TestGiveUpDisk: a disk that is down cannot be drained. Giving it up needs a confirmation.
func TestGiveUpDisk(t *testing.T) {
	const page = "/remove?anyway=yes&kind=chunkserver&name=1"
	lost := &metav1.Action{Command: "disk remove", Arguments: []string{"1", "--anyway"}, Condition: "lost"}
	want := button{Label: "Give up chunkserver 1", To: page, Conditional: true}
	if got := (&visit{User: &metav1.User{Role: "admin"}}).buttons([]*metav1.Action{lost}); len(got) != 1 || got[0] != want {
		t.Errorf("the buttons are %+v, want %+v", got, want)
	}
	f := withDisk(t)
	f.see("/charts?kind=disk&id=1", "", "Drain")
	f.reply("ClusterStatus", `chunkservers { id: 1 state: CHUNKSERVER_STATE_DOWN copysets: 3 }`)
	f.see("/charts?kind=disk&id=1", "", "!Drain")
	f.see(page, "do=remove&typed=2", "only if it is permanently lost", "ashlar disk remove 1 --anyway")
	f.called("RemoveDisk", "none")
	f.see(page, "do=remove&typed=1")
	f.called("RemoveDisk", "id: 1 anyway: true")
}
