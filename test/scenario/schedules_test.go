package scenario

import (
	"net/url"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"
)

// TestSettingsOutliveTheCluster recovers default schedules, and restores a volume that the lost cluster had deleted.
func TestSettingsOutliveTheCluster(t *testing.T) {
	scenario(t, func(t *testing.T) {
		old := newRecoverySite(newRack(t, recoverySettings))
		old.run("volume create log --size 8MiB --label tier=gold")
		old.run("volume create own --size 8MiB")
		old.run("volume create gone --size 8MiB --label team=a")
		old.run("volume limit gone --iops 5000")
		old.run("volume snapshot schedule own --every 2d --keep 3 --backup offsite")
		old.run("volume snapshot schedule gone --every 3d --at 03:00 --keep 5 --backup offsite")
		old.run("volume snapshot default-schedule --all --every 1d --keep 7d --backup offsite")
		old.run("volume snapshot default-schedule --selector tier=gold --every 1h --keep 24h --backup offsite")
		old.await("all volumes have a backup", func() bool { return strings.Count(old.run("volume list --no-backup"), "\n") == 1 })
		old.script.Must("wait ashlar volume delete gone --with-snapshots")
		old.awaitDocuments()
		old.killAll()

		s := newRecoverySite(old.second(recoverySettings))
		says(t, s.recover("--apply --wait"), "default-schedule all volumes create", "default-schedule tier=gold create", "volume gone skip")
		s.await("log follows its default schedule", func() bool { return strings.Contains(s.run("volume snapshot schedule log"), "log (default)") })
		says(t, s.run("volume snapshot schedule log"), "24h")
		says(t, s.run("volume snapshot schedule own"), "2d")
		if steps := s.recover(""); strings.Contains(steps, " create\n") {
			t.Errorf("something is left to recover:\n%s", steps)
		}
		says(t, s.recover("--deleted"), "labels gone create", "limit gone create", "schedule gone create")
		s.run("backup restore gone@latest --keep-identity --wait")
		says(t, s.run("volume show gone"), "team=a", "5000")
		says(t, s.run("volume snapshot schedule gone"), "3d at 03:00", "offsite")
	})
}

// TestTakeoverReplacesDefaultSchedule: promoted volumes follow the default schedule of their new site until the recovery. They
// then get their own schedule back, and lose no snapshot.
func TestTakeoverReplacesDefaultSchedule(t *testing.T) {
	scenario(t, func(t *testing.T) {
		old := newRecoverySite(newRack(t, recoverySettings))
		for _, name := range []string{"db", "log", "web"} {
			old.run("volume create %s --size 8MiB", name)
		}
		old.run("volume snapshot schedule db,log --every 1m --keep 1 --backup offsite --keep-backups 60,24h,30d")
		old.run("volume snapshot default-schedule --all --every 1h --keep 24h,7d --backup offsite --keep-backups 24h,30d")
		old.await("all volumes have a backup", func() bool { return strings.Count(old.run("volume list --no-backup"), "\n") == 1 })
		old.awaitDocuments()
		old.killAll()

		s := newRecoverySite(old.second(recoverySettings))
		s.run("volume snapshot default-schedule --all --every 1d --keep 7 --backup offsite --keep-backups 30d")
		for _, group := range []string{"db,log", "web"} {
			s.run("standby create --volumes %s --wait", group)
			s.run("standby promote %s", group)
		}
		s.await("all follow the default schedule", func() bool { return strings.Count(s.run("volume snapshot schedule"), "(default)") == 3 })
		first := ""
		s.await("the first snapshot", func() bool {
			first = regexp.MustCompile(`auto-\S+`).FindString(s.run("volume snapshot list db"))
			return first != ""
		})
		time.Sleep(10 * time.Second)

		says(t, s.run("cluster recover --no-restore"), "replaces a default schedule", "it exists with other settings")
		says(t, s.recover("--no-restore --apply --wait"), "schedule db,log create", "schedule web create")
		says(t, strings.Join(strings.Fields(s.run("volume snapshot schedule")), " "), "db,log 1m 1 offsite 60,24h,30d", "web 1h 24h,7d offsite 24h,30d")
		says(t, s.recover("--no-restore"), "schedule db,log keep", "schedule web keep")
		time.Sleep(time.Minute) // the recovered rules keep only one snapshot
		says(t, s.run("volume snapshot list db"), first)
	})
}

// TestMoveAndDefaultSchedules: a move never ends a schedule, and a move or label that changes one says so.
func TestMoveAndDefaultSchedules(t *testing.T) {
	scenario(t, func(t *testing.T) {
		s := newRecoverySite(newRack(t, "small"))
		s.addPool(1024)
		s.run("volume create db --size 8MiB")
		s.run("volume snapshot default-schedule --pool default --every 1m --keep 10 --backup offsite")
		backups := func() int { return strings.Count(s.run("backup list db"), " db ") }
		s.await("the first backup", func() bool { return backups() > 0 })

		const keeps = "In pool fast, no default schedule selects volume db, so it keeps its schedule (every 1m, keep 10, backups to offsite"
		says(t, s.try("volume move db --pool fast --dry-run").Stderr, keeps)
		says(t, s.try("volume move db --pool fast --wait").Stderr, keeps)
		s.run("volume snapshot default-schedule --pool default --off")
		before := backups()
		time.Sleep(time.Minute)
		s.await("another backup", func() bool { return backups() > before })

		s.run("volume snapshot default-schedule --selector tier=test --every 1d --keep 30")
		says(t, s.try("volume label db tier=test").Stderr, "follows a default schedule (every 1d", "no longer backed up to repository offsite")
		s.await("the event", func() bool {
			return strings.Contains(s.run("cluster events"), "the default schedule for tier=test applies now")
		})
		says(t, s.try("volume label db --remove tier").Stderr, "ashlar volume snapshot schedule db --off")
		says(t, s.run("volume snapshot schedule db --off"), "no schedule takes snapshots of db")
	})
}

// TestDefaultSchedulesInTheConsole adds, changes and removes a default schedule.
func TestDefaultSchedulesInTheConsole(t *testing.T) {
	scenario(t, func(t *testing.T) {
		s := newRecoverySite(newRack(t, "small open"))
		s.run("volume create db --size 8MiB --label tier=gold")
		d := s.startConsole("127.0.0.1:7490")
		says(t, d.page("/default-schedules"), "No default schedules", "no default schedule selects it")
		says(t, d.page("/volumes"), "no schedule")
		says(t, d.page("/"), "No schedule backs up db", "Set up backups")
		says(t, d.page("/volume?name=db"), "No schedule backs up this volume")

		form := url.Values{"do": {"schedule"}, "selector": {"tier=gold"}, "every": {"1d"}, "keep": {"7"}, "backup": {"offsite"}}
		says(t, d.submit("/default-schedules", form), "Schedule saved", "tier=gold")
		s.await("the first backup", func() bool { return strings.Contains(s.run("backup list"), "db") })
		says(t, d.page("/volume?name=db"), "default schedule</a> for")

		const edit = "/default-schedules?edit=yes&selector=tier%3Dgold"
		says(t, d.page(edit), `name="keep-latest" value="7"`, "Remove schedule")
		form = url.Values{"do": {"schedule"}, "every-count": {"1"}, "every-unit": {"d"}, "keep-latest": {"1"}, "keep-backups-latest": {"7"}, "backup": {"offsite"}}
		says(t, d.submit(edit, form), "choose “Delete snapshots that are kept now”", `name="delete-snapshots"`)
		form.Set("delete-snapshots", "on")
		says(t, d.submit(edit, form), "Schedule saved")
		says(t, d.submit("/remove?kind=default-schedule&selector=tier%3Dgold", url.Values{"do": {"remove"}, "typed": {"tier=gold"}}), "No default schedules")
	})
}

// TestRestoreIntoTheSameDisk follows "Restore a backup" in docs/libvirt.md.
func TestRestoreIntoTheSameDisk(t *testing.T) {
	scenario(t, func(t *testing.T) {
		s := newRecoverySite(newRack(t, "small"))
		must(t, os.WriteFile(s.script.Dir+"/secret", []byte("secret-of-host"), 0o600))
		bind := func() string {
			var out struct{ Target string }
			s.decode("volume bind vm-1 --to iqn.2026-11.com.example:vm-1 --chap-user vm-1 --chap-secret-file $DIR/secret", &out)
			return out.Target
		}
		s.run("volume create vm-1 --size 8MiB")
		target := bind()
		s.run("backup create vm-1 --wait")
		s.run("backup restore vm-1@latest --to vm-1-restored --wait")
		s.run("backup restore vm-1@latest --into vm-1 --wait")
		if same := bind(); same != target {
			t.Errorf("after a restore in place, the target is %q, and was %q", same, target)
		}
		s.run("volume unbind --yes vm-1")
		s.run("volume delete vm-1 --now --with-snapshots")
		s.run("backup restore vm-1@latest --keep-identity --wait")
		if again := bind(); again != target || target == "" {
			t.Errorf("the target is %q, and was %q", again, target)
		}
	})
}

// TestLimitedUserAndDefaultSchedules: such a user can neither leave a default schedule for all volumes, nor gain a volume by
// its labels.
func TestLimitedUserAndDefaultSchedules(t *testing.T) {
	scenario(t, func(t *testing.T) {
		s := newRecoverySite(newRack(t, "small"))
		s.run("user create t --role operator --prefix t- > $DIR/token")
		as := " " + s.startConsole(consoleAddress).flags()
		s.run("volume create payroll --size 8MiB --label csi.ashlar.dev/owner=t-*")
		s.run("backup create payroll --wait")
		s.run("volume delete payroll --now")
		s.refused("backup restore payroll@latest --to t-pay --keep-identity"+as, "limited")
		s.run("backup restore payroll@latest --keep-identity --wait")
		s.refused("volume show payroll"+as, "limited")

		s.run("volume snapshot default-schedule --selector !secret --every 1d --keep 7d --backup offsite")
		s.run("volume create t-a --size 8MiB%s", as)
		s.run("volume create t-scratch --size 8MiB --label ashlar.dev/default-schedule=off%s", as)
		s.refused("volume label t-a ashlar.dev/default-schedule=off"+as, "cannot change schedules")
		s.refused("volume snapshot default-schedule --selector !secret --off"+as, "limited")
		s.await("t-a has a schedule", func() bool { return strings.Contains(s.run("volume snapshot schedule%s", as), "t-a") })
		out := s.run("volume snapshot schedule -o json%s", as) + s.run("volume snapshot default-schedule -o json%s", as)
		if strings.Contains(out, "secret") || strings.Contains(out, "payroll") || strings.Contains(out, "t-scratch") {
			t.Errorf("the user sees:\n%s", out)
		}
	})
}
