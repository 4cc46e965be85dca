package scenario

import (
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// This file has machines whose wall clocks are wrong. test/life mixes them with other faults.

const oneDay = 24 * time.Hour

// newToken creates a user, and returns a function that tries the token.
func (r *rack) newToken(name string, life time.Duration) (try func() error) {
	r.t.Helper()
	created, err := r.Client.Trust().CreateUser(r.t.Context(), &metav1.CreateUserRequest{Name: name, Role: "viewer", ValidSeconds: uint64(life.Seconds())})
	must(r.t, err)
	invitation, err := trust.ParseInvitation(created.GetInvitation())
	must(r.t, err)
	client := r.DialUser(invitation, "10.0.0.200")
	r.t.Cleanup(func() { _ = client.Close() })
	return func() error {
		_, err := client.Admin().ListPools(r.t.Context(), &metav1.ListPoolsRequest{})
		return err
	}
}

// TestWitnessWithWrongClock: it is not preferred, and it is the last choice when the active machine fails.
func TestWitnessWithWrongClock(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newIdleWitnessRack(t)
		r.awaitBothCurrent()
		r.becomesActive(r.w, handOverMax)
		r.run("volume create db --size 1GiB")
		r.run("volume snapshot schedule db --every 1h --keep 10")
		time.Sleep(5 * time.Second)

		r.w.SetClock(-time.Since(time.Unix(0, 0)))
		time.Sleep(10 * time.Second)
		active, standby := r.Metaservers[0], r.Metaservers[1]
		if standby.Active() {
			active, standby = standby, active
		}
		if !active.Active() {
			t.Fatal("the witness has not stepped down")
		}
		if listed := r.run("volume snapshot list db"); strings.Contains(listed, "1970") {
			t.Errorf("a snapshot has the wrong time:\n%s", listed)
		}
		r.staysActive("the witness's clock is wrong", sleeps(2*handOverMax))

		// A restart puts the standby behind the witness. Without the active machine, nobody could outvote that.
		standby.Stop()
		standby.Start()
		standby.AwaitReady()
		time.Sleep(time.Second)
		for range 100 {
			status, err := r.Status()
			must(t, err)
			if slices.ContainsFunc(status.GetAlarms(), func(a *metav1.Alarm) bool { return a.GetId() == "metaserver-down" }) {
				t.Fatalf("the standby that has to join again counts as down: %v", status.GetProblems())
			}
			time.Sleep(100 * time.Millisecond)
		}
		active.Machine.PowerOff()
		time.Sleep(15 * time.Second)
		if next := r.Active(); next != standby {
			t.Errorf("%s has become active", next.Name)
		}

		active.Machine.PowerOn()
		r.w.SetClock(0)
		r.becomesActive(r.w, 10*witnessWait)
	})
}

// TestClockStepsThatChangeNoRole: small corrections, and steps of all clocks, even if they are not at the same instant.
func TestClockStepsThatChangeNoRole(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := &witnessRack{rack: newRack(t, "metaservers=3")}
		r.staysActive("a step by NTP", func() {
			r.Active().Machine.SetClock(time.Second)
			time.Sleep(10 * time.Second)
		})
		r.staysActive("a step of all clocks", func() {
			for _, m := range r.Machines {
				m.SetClock(3 * oneDay)
				time.Sleep(time.Second)
			}
			time.Sleep(10 * time.Second)
		})
	})
}

// TestTokensFollowTheMajority: the only metaserver has the wrong clock. Then all clocks go back.
func TestTokensFollowTheMajority(t *testing.T) {
	mainScenario(t, func(t *testing.T) {
		r := newRack(t, "metaservers=1")
		own := r.Active().Machine
		short, long := r.newToken("short", 10*time.Second), r.newToken("long", 90*oneDay)
		want := func(when string, try func() error, works bool) {
			t.Helper()
			err := try()
			if works != (err == nil) || err != nil && !strings.Contains(err.Error(), "expired") {
				t.Errorf("%s: %v", when, err)
			}
		}

		own.SetClock(120 * oneDay)
		want("just after a step ahead", long, true)
		time.Sleep(5 * time.Second)
		want("120 days ahead", long, true)

		own.SetClock(-3 * oneDay)
		time.Sleep(10 * time.Second)
		want("3 days behind", short, false)
		issued := r.newToken("issued", time.Hour)
		own.SetClock(0)
		time.Sleep(2 * time.Second)
		want("issued under the wrong clock", issued, true)

		r.script.Must("clock all -72h")
		r.Metaservers[0].Stop()
		r.Metaservers[0].Start()
		time.Sleep(10 * time.Second)
		want("all clocks have gone back", short, false)
		want("all clocks have gone back", long, true)
	})
}
