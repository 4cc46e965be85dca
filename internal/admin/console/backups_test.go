package console

import (
	"encoding/base64"
	"fmt"
	"html"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ashlar-storage/ashlar/internal/backup/repository"
)

const groupBackup = `ref { cluster: "c1" id: "b1" } repository: "far" group { volume: "db" } group { volume: "log" } `

func TestBackupsPage(t *testing.T) {
	f := newFake(t)
	f.reply("ListRepositories", `repositories { name: "far" url: "s3://b/p" error: "access denied" }`)
	f.reply("ListWorkers", `workers { name: "w1" }`)
	f.reply("ListJobs", `jobs { id: 1 kind: "prune" state: "done" deleted_objects: 3 }
		jobs { id: 2 kind: "backup" state: "running" volumes: "db" done: 1024 total: 4096 error: "status 503" }`)
	f.reply("ListBackups", `backups { `+groupBackup+`volume: "db" damage: "a pack is missing" } next: "b1"`)
	f.see("/backups?volume=db", "", "access denied failing", "w1 down", "status 503 retrying 25 %", "Cancel job 2", "!Cancel job 1", "3 objects deleted", "damaged")
	f.called("ListBackups", `volume: "db" newest_first: true limit: 100`)
	f.see("/scan?repository=far&after=b2", "", "b1 of db", "Newest Older")
	f.called("ListBackups", `repository: "far" scan: true after: "b2" newest_first: true limit: 100`)
	f.reply("CancelJob", `id: 2 state: "done"`)
	f.see("/cancel-job?job=2", "do=cancel", "already finished")
	f.called("CancelJob", `id: 2`)
	f.as("viewer")
	f.see("/backups", "", "Only an admin", "!Add a repository", "!Cancel job", "!Manage")
	f.see("/jobs", "", "Backup of db", "!Cancel job")
}

func TestOrphanedBackups(t *testing.T) {
	const page = "/remove?kind=orphans&name=naa:6a&repository=far"
	f := newFake(t)
	f.see("/backups", "", "!Backups of deleted volumes")
	f.see(page, "do=remove&typed=", "only in a group")
	f.reply("ListOrphanedBackups", status.Error(codes.Unimplemented, "an older metaserver"))
	f.see("/backups", "", "Recent jobs")
	f.reply("ListOrphanedBackups", `orphans { repository: "far" volume: "db-test" family: "6a" backups: 3 stored_bytes: 2048 }`)
	f.see("/backups", "", "db-test far unknown 3", "Delete the backups of db-test")
	f.see(page, "do=remove&typed=db", "Nothing was changed", "including the last one", "backup orphans delete naa:6a --repository far")
	f.called("ListOrphanedBackups", `repository: "far" volumes: "naa:6a"`)
	f.called("DeleteOrphanedBackups", "none")
	f.see(page, "do=remove&typed=db-test", "Backups deleted")
	f.called("DeleteOrphanedBackups", `repository: "far" families: "6a"`)
	f.as("operator")
	f.see("/backups", "", "db-test", "!Delete the backups")
}

func TestBackupPage(t *testing.T) {
	const page, selector = "/backup?id=b1&repository=far&cluster=c1", `backup { repository: "far" id: "b1" cluster: "c1" } `
	f := newFake(t)
	f.see(page, "", "Backup not found")
	f.reply("ShowBackup", `backups { `+groupBackup+`volume: "db" } backups { `+groupBackup+`volume: "log" }`)
	f.see(page, "do=restore&to=a&to=", "Enter a name for each")
	f.called("RestoreBackup", "none")
	f.see(page, "do=restore&to=a&to=b&keep-identity=on", "Restore started")
	f.called("RestoreBackup", selector+`names: "a" names: "b" keep_identity: true`)
	f.see(page, "do=verify&data=on", "Verification started")
	f.called("VerifyBackup", selector+`data: true`)
	f.see("/remove?kind=backup&id=latest&volume=db", "do=remove&typed=latest", "Nothing was changed", "backup of db, log")
	f.called("DeleteBackup", "none")
	f.see("/remove?kind=backup&id=latest&volume=db", "do=remove&typed=b1", "Backup deleted")
	f.called("DeleteBackup", selector)
	f.as("operator")
	f.see(page, "", "New name for log", "!Delete backup")
	f.as("viewer")
	f.see(page, "", "Only this volume", "!New name")
}

func TestVolumePageMarksBackupSnapshots(t *testing.T) {
	f := newFake(t)
	f.reply("ListSnapshots", `snapshots { name: "s1" state: SNAPSHOT_STATE_READY for_backup: true }`)
	f.see("/volume?name=db", "", "s1 for backups")
}

// TestFailedFormIsNotReloaded checks that an automatic retry does not hide that a form has timed out.
func TestFailedFormIsNotReloaded(t *testing.T) {
	f := newFake(t)
	for method, want := range map[string]string{http.MethodGet: "retries automatically", http.MethodPost: "may not have been made"} {
		w := httptest.NewRecorder()
		v := &visit{c: f.c, w: w, r: httptest.NewRequestWithContext(t.Context(), method, "/remove?kind=repository&name=far", nil)}
		v.renderError(status.Error(codes.DeadlineExceeded, "too slow"))
		if page := w.Body.String(); !strings.Contains(page, want) || strings.Contains(page, "data-retry") != (method == http.MethodGet) {
			t.Errorf("%s: %s", method, page)
		}
	}
}

// keyText returns a key in the text format of a field.
func keyText(key repository.Key) string {
	return `key: "` + regexp.MustCompile("..").ReplaceAllString(fmt.Sprintf("%x", key[:]), `\x$0`) + `"`
}

func TestCreateRepository(t *testing.T) {
	f := newFake(t)
	page := html.UnescapeString(f.see("/add-repository", "").Body.String())
	line := regexp.MustCompile(`name="new-key" value="(.*?)"`).FindStringSubmatch(page)[1]
	file, err := base64.StdEncoding.DecodeString(regexp.MustCompile(`base64,(.*?)"`).FindStringSubmatch(strings.ReplaceAll(page, "%2b", "+"))[1])
	check(t, err)
	key, err := repository.ParseKey(file)
	check(t, err)
	f.see("/add-repository", "", "!"+line)

	form := "do=add&name=far&url=s3://b/p&access-key=id&secret=hush&proxy=http://hush.test&new-key=" + line
	f.see("/add-repository", form, "Store a copy of the key", line)
	f.called("AddRepository", "none")
	f.reply("AddRepository", status.Error(codes.FailedPrecondition, "access denied"))
	if refused := f.see("/add-repository", form+"&stored=on", "Access denied", line).Body.String(); strings.Contains(refused, "hush") {
		t.Errorf("the refused form has a secret: %s", refused)
	}
	f.reply("AddRepository", ``)
	f.see("/add-repository", form+"&stored=on", "Repository created", "!"+line)
	f.called("AddRepository", `name: "far" access { url: "s3://b/p" access_key_id: "id" access_key_secret: "hush" proxy_secret: "http://hush.test" `+keyText(key)+` }`)

	f.reply("AddRepository", status.Error(codes.AlreadyExists, "wrong key"))
	f.see("/add-repository?existing=yes", "do=add&name=far&url=/b&read-only=on&key="+url.QueryEscape(string(file)), "Wrong key", "!"+line)
	f.called("AddRepository", `name: "far" existing: true read_only: true access { url: "/b" `+keyText(key)+` }`)
}

func TestChangeRepository(t *testing.T) {
	f := newFake(t)
	f.reply("ListRepositories", `repositories { name: "far" url: "s3://b/p" }`)
	if page := f.see("/repository?name=far&endpoint=https://other.test", "").Body.String(); strings.Contains(page, "other.test") || !strings.Contains(page, `value="s3://b/p"`) {
		t.Errorf("the form does not have the current settings: %s", page)
	}
	f.see("/repository?name=far", "do=update&secret=hush", "or neither")
	f.see("/repository?name=far", "do=update&access-key=id&secret=hush", "settings saved")
	f.called("UpdateRepository", `name: "far" read_only: false access { access_key_id: "id" access_key_secret: "hush" }`)
	f.see("/remove?kind=repository&name=far", "do=remove&typed=no", "forgets their encryption key")
	f.called("RemoveRepository", "none")
	f.see("/remove?kind=repository&name=far", "do=remove&typed=far", "Repository removed")
	f.called("RemoveRepository", `name: "far"`)
}

func TestVolumeBackups(t *testing.T) {
	const volume, schedule = `name: "db" backups { repository: "far" last: "b1" overdue: true }`, `volumes: "db" volumes: "log" every_seconds: 3600 keep: "24h" `
	f := newFake(t)
	f.reply("ShowVolume", volume)
	f.reply("ListVolumes", `volumes { `+volume+` }`)
	f.reply("ListRepositories", `repositories { name: "far" read_only: true } repositories { name: "near" } repositories { name: "theirs" read_only: true }`)
	f.reply("ListSchedules", `extended: true schedules { `+schedule+`backup_repository: "far" keep_backups: "30d" }`)
	f.see("/volumes", "", "Last backup", "overdue")
	f.see("/volume?name=db", "", "every hour, and keeps 24 hourly", "backed up to far, which keeps 30 daily")
	f.see("/volume?name=db&form=backup", "", "Together with log", "near", "!theirs")
	f.see("/volume?name=db", "do=backup&repository=near&with=log", "Backup started")
	f.called("CreateBackup", `volumes: "db" volumes: "log" repository: "near"`)
	for form, want := range map[string]string{
		"":                                ``,
		"&backup=far&keep-backups=7d":     `backup_repository: "far" keep_backups: "7d"`,
		"&backup=(none)&keep-backups=30d": `no_backups: true`,
		"&typed=db":                       `delete_snapshots: true`,
		"&delete-backups=on":              ``,
		"&typed=db&delete-backups=on":     `delete_snapshots: true delete_backups: true`,
	} {
		f.see("/volume?name=db", "do=schedule&every=1h&keep=24h"+form, "Schedule saved")
		f.called("SetSchedule", schedule+want)
	}
	f.reply("ShowVolume", `name: "db" work { kind: "restore" done: 1 total: 2 }`)
	f.see("/volume?name=db", "", "being restored from a backup (50 %)", "!Bind to a host", "!Back up", "!Resize")
	f.reply("ShowVolume", `name: "db" work { kind: "standby" }`)
	f.see("/volume?name=db", "", "until it is promoted", "!Bind to a host", "!Clone")
}

func TestStandbyPages(t *testing.T) {
	const volumes = `volumes: "db" volumes: "log" `
	f := newFake(t)
	f.see("/standby", "", "add the other cluster's repository")
	f.reply("ListStandbys", `standbys { `+volumes+`repository: "far" state: "following" applied: "b1" newest: "b2" kept: "db@local" }`)
	f.see("/standby", "do=create&repository=far&volumes=db,+log", "Standby created", "updating", "Promote db")
	f.called("CreateStandby", volumes+`repository: "far"`)
	f.reply("ListStandbys", `standbys { `+volumes+`repository: "far" state: "following" applied: "b1" newest: "b2" kept: "db@local" overdue: true }`)
	f.see("/standby", "", "overdue")
	f.see("/test-standby?name=log", "do=test&suffix=-t", "Test clones created")
	f.called("TestStandby", volumes+`suffix: "-t"`)
	f.see("/promote?name=db", "do=promote&typed=no", "Nothing was changed", "has a newer backup, b2")
	f.called("PromoteStandby", "none")
	f.see("/promote?name=db", "do=promote&typed=db", "Standby promoted")
	f.called("PromoteStandby", volumes)
	f.see("/remove?kind=standby&name=db", "do=remove&typed=no", "Only db@local has")
	f.called("DeleteStandby", "none")
	f.see("/remove?kind=standby&name=db", "do=remove&typed=db", "Standby deleted")
	f.called("DeleteStandby", volumes)
	f.see("/remove?kind=standby&name=db", "do=remove&typed=db&with-snapshots=on", "Standby deleted")
	f.called("DeleteStandby", volumes+`with_snapshots: true`)
	f.as("viewer")
	f.see("/standby", "", "db, log", "!Promote", "!Create standby")
}
