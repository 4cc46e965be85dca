package diskagent

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// TestWhyForget: a disk leaves the machine only on a positive answer.
func TestWhyForget(t *testing.T) {
	moved := &metav1.DiskUse{State: apistate.UseElsewhere, Machine: "m3"}
	for name, c := range map[string]struct {
		use                    *metav1.DiskUse
		labeled, missing, want bool
	}{
		"no answer":               {nil, true, true, false},
		"unknown after a restore": {&metav1.DiskUse{State: apistate.UseUnregistered}, true, true, false},
		"missing":                 {&metav1.DiskUse{State: apistate.UseAvailable, Machine: "m2", Here: true}, true, true, false},
		"seen on another machine": {&metav1.DiskUse{State: apistate.UseElsewhere, Machine: "m3", Here: true}, true, true, false},
		"no location":             {&metav1.DiskUse{State: apistate.UseAvailable}, true, true, false},
		"moved":                   {moved, true, true, true},
		"has just arrived":        {moved, true, false, false},
		"moved directory":         {moved, false, true, false},
		"removing":                {&metav1.DiskUse{State: apistate.UseRemoving, Here: true}, false, false, true},
		"removed":                 {&metav1.DiskUse{State: apistate.UseRemoved}, true, false, true},
		"removed directory":       {&metav1.DiskUse{State: apistate.UseRemoved}, false, false, false},
	} {
		if why := whyForget(c.use, c.labeled, c.missing); (why != "") != c.want {
			t.Errorf("%s: %q", name, why)
		}
	}
}

// TestSharedDisk: a disk that has just moved is not taken for a shared one.
func TestSharedDisk(t *testing.T) {
	elsewhere := &metav1.DiskUse{State: apistate.UseElsewhere}
	start := time.Now()
	d := &otherDevice{}
	for i, step := range []struct {
		use   *metav1.DiskUse
		after time.Duration
		want  bool
	}{
		{elsewhere, 0, false},
		{elsewhere, sharedAfter / 2, false},
		{&metav1.DiskUse{State: apistate.UseUndecided}, sharedAfter, false},
		{elsewhere, sharedAfter, false},
		{elsewhere, 2 * sharedAfter, true},
	} {
		if got := d.isShared(step.use, start.Add(step.after)); got != step.want {
			t.Errorf("step %d: %v", i, got)
		}
	}
}

func TestOldReplyIsNotActedOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &link{}
		l.mu.reply = &metav1.ReportDisksReply{Chunkservers: []*metav1.DiskUse{{Chunkserver: 4}}}
		l.mu.asked = time.Now()
		if l.use(4) == nil || l.use(5) != nil {
			t.Error("a recent reply is not used")
		}
		time.Sleep(replyLife + time.Second)
		if l.use(4) != nil {
			t.Error("an old reply is used")
		}
	})
}

// TestHealth: a drive is asked rarely, stays failing when it stops answering, and does not pass that on to the next one in its slot.
func TestHealth(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		answers := make(chan string, 3)
		answers <- apistate.DriveFailing
		answers <- apistate.DriveUnknown
		answers <- apistate.DriveUnknown
		h := &health{read: func(context.Context, string) *metav1.DriveHealth { return &metav1.DriveHealth{State: <-answers} }}
		go h.run(t.Context())
		expect := func(after time.Duration, serial, state string, left int) {
			t.Helper()
			h.follow([]blockdev.Drive{{Device: "/dev/sdb", Serial: serial}})
			time.Sleep(after)
			if got := h.results(); len(got) != 1 || got[0].GetSerial() != serial || got[0].GetState() != state || len(answers) != left {
				t.Fatalf("%v, with %d answers left", got, len(answers))
			}
		}
		expect(time.Minute, "OLD", apistate.DriveFailing, 2)
		expect(healthEvery, "OLD", apistate.DriveFailing, 1)
		expect(time.Minute, "NEW", apistate.DriveUnknown, 0)
	})
}
