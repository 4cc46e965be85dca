package diskagent

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/disks"
)

// passWith returns a pass that has scanned some devices. Its cluster knows the UUID "known" as the available disk 4.
func passWith(devices ...disks.Device) *pass {
	p := &pass{agent: newAgent(zap.NewNop()), cfg: &machine.Config{}, table: &disks.Table{}}
	for _, device := range devices {
		device.Formatted = device.UUID != ""
		p.others[device.Path] = &otherDevice{}
		p.others[device.Path].scanned(device)
	}
	p.link.mu.asked = time.Now()
	p.link.mu.reply = &metav1.ReportDisksReply{
		ChunkserverByUuid: map[string]uint64{"known": 4}, Chunkservers: []*metav1.DiskUse{{Chunkserver: 4, State: apistate.UseAvailable}},
	}
	return p
}

func TestOnlyKnownWholeDrivesAreTaken(t *testing.T) {
	drive := disks.Device{Path: "a", UUID: "known", Whole: true}
	for name, c := range map[string]struct {
		devices []disks.Device
		taken   bool
		reason  string
	}{
		"moved drive":     {[]disks.Device{drive}, true, "is being added"},
		"refused copy":    {[]disks.Device{drive, {Path: "b", UUID: "known", Unusable: "is read-only"}}, true, "is being added"},
		"usable copy":     {[]disks.Device{drive, {Path: "b", UUID: "known"}}, false, "so has another device"},
		"logical volume":  {[]disks.Device{{Path: "a", UUID: "known"}}, false, "is not a whole drive"},
		"open in a guest": {[]disks.Device{{Path: "a", UUID: "known", Whole: true, Unusable: "is open"}}, false, "is open"},
		"unknown UUID":    {[]disks.Device{{Path: "a", UUID: "other", Whole: true}}, false, "is not known"},
		"unknown data":    {[]disks.Device{{Path: "a", Whole: true, UnknownData: true}}, false, "has unknown data"},
	} {
		p := passWith(c.devices...)
		d := p.others["a"]
		taken := p.mayTake(d, p.link.use(p.chunkserverOn(d)))
		reported := p.describe(d)
		if taken != c.taken || !strings.Contains(reported.GetReason(), c.reason) || reported.GetFree() || reported.GetUuid() != d.UUID {
			t.Errorf("%s: taken %v, reported as %v", name, taken, reported)
		}
	}
}

// A disk of the machine that is refused is reported with the reason, and not as unplugged.
func TestRefusedOwnDiskIsReported(t *testing.T) {
	const dir = "/srv/ashlar/disk-1"
	p := passWith(
		disks.Device{Path: "a", UUID: "own", Unusable: "is the same disk as b"},
		disks.Device{Path: "b", UUID: "own", Unusable: "is the same disk as a"},
	)
	p.cfg.Disks = []machine.Disk{{Dir: dir}}
	p.table.Disks = []disks.Entry{{UUID: "own", Dir: dir, Chunkserver: 2}}
	p.places = map[string]disks.Place{dir: {Missing: true}}
	p.trackOwn()
	p.startMount(t.Context(), p.own[dir], p.table.Disks[0])
	p.publish()
	_, report := p.link.next()
	if d := report.GetDisks()[0]; d.GetError() != "a is the same disk as b" || d.GetUuid() != "own" || d.GetChunkserver() != 2 {
		t.Errorf("%v", d)
	}
}

// Reports stop when a pass is stuck, and continue while it only takes long for a known reason.
func TestStuckPassStopsReports(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := passWith()
		expect := func(after time.Duration, want bool) {
			t.Helper()
			time.Sleep(after)
			_, report := p.link.next()
			if (report != nil) != want {
				t.Errorf("after %v the report is %v", after, report)
			}
		}
		p.publish()
		expect(stuckAfter-time.Second, true)
		expect(2*time.Second, false)
		p.publish()
		p.link.keepReporting(formatMax)
		expect(2*stuckAfter, true)
		expect(formatMax, false)
	})
}

// A disk that is refused for the moment, as while its last mount ends, does not give way to an old copy.
func TestOldCopyDoesNotReplaceBusyDisk(t *testing.T) {
	old := disks.Device{Path: "old", UUID: "own"}
	p := passWith(disks.Device{Path: "disk", UUID: "own", Unusable: "is open in process 7 (dd)", Busy: true}, old)
	if found := p.devicesFor(&ownDisk{}, disks.Entry{UUID: "own"}); len(found) != 2 {
		t.Errorf("only %s counts while the disk is busy", found[0].Path)
	}
	for _, disk := range []disks.Device{
		{Path: "disk", UUID: "own"},
		{Path: "disk", UUID: "own", Unusable: "is read-only"},
		{Path: "disk", Unusable: "does not respond"},
	} {
		found := passWith(disk, old).devicesFor(&ownDisk{remounts: remounts{device: "disk"}}, disks.Entry{UUID: "own"})
		if len(found) != 1 || found[0].Path != "disk" {
			t.Errorf("%+v does not return from its own device", disk)
		}
	}
}
