//go:build e2e

package browser

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/browser"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
)

func TestConsoleBackups(t *testing.T) {
	b := newTab(t, cluster.Options{})
	t.Run("trouble", func(t *testing.T) { backupTrouble(&tab{t, b.ctx, b.cl, b.axe, b.console}) })
	t.Run("flow", func(t *testing.T) { backups(&tab{t, b.ctx, b.cl, b.axe, b.console}) })
}

// backups creates a repository, and backs up, restores, verifies and deletes with it.
func backups(b *tab) {
	dir := b.t.TempDir()
	location := filepath.Join(dir, "backups")
	b.open("/volume?name=demo", "No backups")
	b.press("add a repository", "No repositories", "worker-1")
	b.press("Add a repository", "no backup can be restored without this key")
	b.fill("Name", "local")
	b.fill("Location", "backups")
	keyFile := b.download("Download the key file", dir)
	b.toggle("I have stored")
	b.press("Create repository", "absolute path")
	b.check("add-repository")
	b.paste("Location", location)
	b.press("Create repository", "Repository created")

	b.open("/volume?name=demo")
	b.press("Back up")
	b.check("back-up")
	b.press("Back up now", "Backup started", "backed up")
	b.press("Schedule")
	b.fill("Back up to", "local")
	b.fill("Daily backups", "30")
	b.check("schedule-backups")
	b.press("Save schedule", "Schedule saved")
	b.press("Schedule")
	b.fill("Latest snapshots", "3")
	b.press("Save schedule", "keeps the 3 latest, 7 daily and 4 weekly", "backed up to local, which keeps 30 daily")
	b.check("volume-backups")
	b.press("Schedule")
	b.press("Stop schedule")

	b.press("All backups of demo")
	id := b.eval(`document.querySelector("#list a").firstChild.textContent`)
	b.press(id, "New name for demo")
	b.check("backup")
	b.press("Restore", "Restore started")
	b.await(`/Restore of demo-restored[^]*?done/.exec(document.getElementById("jobs").innerText)?.[0].includes("Backup of") === false`)
	b.press(id)
	b.toggle("Also download")
	b.press("Verify", "Verification started")
	b.await(`document.querySelector("#list td:last-child").textContent.includes("ago")`)
	b.check("backups")
	b.press(id)
	b.press("Delete backup", "deleted permanently")
	b.fill("Type", id)
	b.press("Delete", "Backup deleted", "freed")
	b.await(`!document.querySelector("#jobs .actions a")`)

	b.press("Manage local")
	b.check("repository")
	b.press("Remove repository", "forgets their encryption key")
	b.fill("Type", "local")
	b.press("Remove", "Repository removed")
	if out := b.admin("repository", "add", "again", location, "--existing", "--key-file", keyFile); !strings.Contains(out, "added") {
		b.t.Errorf("with the downloaded key: %s", out)
	}
}

// download follows a link to a key file, and returns the path of the file in dir.
func (b *tab) download(link, dir string) string {
	b.reach("a", link)
	return b.downloadAs("a", link, dir, b.eval("document.activeElement.download"))
}

// downloadAs uses a control that downloads a file with a name, and returns the path of the file in dir.
func (b *tab) downloadAs(tag, control, dir, name string) string {
	_, err := chromedp.Call(b.ctx, browser.SetDownloadBehavior, browser.SetDownloadBehaviorParams{Behavior: "allow", DownloadPath: dir})
	e2e.Must(b.t, err)
	b.reach(tag, control)
	file := filepath.Join(dir, name)
	b.keys(kb.Enter)
	for end := time.Now().Add(patience); ; time.Sleep(50 * time.Millisecond) {
		if _, err := os.Stat(file); err == nil || time.Now().After(end) {
			e2e.Must(b.t, err)
			return file
		}
	}
}

// backupTrouble shows failing jobs and standbys, which need a second cluster.
func backupTrouble(b *tab) {
	b.fakeCluster("backups.json")
	b.open("/backups", "retrying", "damaged", "read-only")
	b.check("backups-trouble")
	b.press("Cancel job 12", "cannot be resumed")
	b.check("cancel-job")
	b.open("/backups", "Backups of deleted volumes")
	b.press("Delete the backups of db-test", "including the last one")
	b.check("delete-orphans")
	b.open("/volumes", "being restored", "standby", "overdue")
	b.check("volumes-backups")
	b.open("/volume?name=db", "No schedule backs up this volume")
	b.check("volume-trouble")
	b.open("/backup?id=20261227-093000-4f2a9c", "a pack is missing")
	b.check("backup-damaged")
	b.open("/repository?name=nas", "marked as damaged")
	b.check("repository-damaged")
	b.open("/default-schedules", "tier=gold", "snapshots only")
	b.check("default-schedules")
	b.open("/standby", "following", "overdue")
	b.check("standby")
	b.press("Promote mail", "none of the later writes")
	b.check("promote")
}
