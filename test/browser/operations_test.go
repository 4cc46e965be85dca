//go:build e2e

package browser

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	cdpbrowser "github.com/chromedp/cdproto/browser"
	"github.com/chromedp/chromedp"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

// maintenance forces the maintenance of the cluster's only machine, finds it in the events, and declines a shutdown.
func maintenance(b *tab) {
	b.open("/machines")
	b.press(b.eval(`document.querySelector("tbody a").textContent`), "Ok to stop? no", "ashlar machine ok-to-stop")
	b.fill("For", "4")
	b.press("Start maintenance", "on --for 4h", "It is not ok to stop")
	b.check("maintenance-confirm")
	b.toggle("Start the maintenance anyway")
	b.press("Start maintenance", "Maintenance set", "4 h left")
	b.press("End maintenance", "Maintenance ended")
	b.press("Activity")
	b.press("Events")
	b.fill("Kind", "maint")
	b.press("Filter", "ashlar cluster events --kind maintenance")
	b.await(`document.querySelectorAll("tbody tr").length === 2`)
	b.check("events")
	b.press("Settings")
	b.press("Upgrade", "All daemons were started by hand", "the newest that its active metaserver supports", "chunkserver 4")
	b.check("upgrade-by-hand")
	b.press("Machines")
	b.press("Shut down the cluster", "All volumes become unavailable", "so you stop them yourself", "To start the cluster again")
	b.check("shutdown-confirm")
}

// notifications adds a webhook whose receiver fails at first.
func notifications(b *tab) {
	var accept atomic.Bool
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !accept.Load() || r.URL.Path != "/hush" {
			http.Error(w, hostile, http.StatusForbidden)
		}
	}))
	defer receiver.Close()
	b.open("/notifications", "Nobody is notified")
	b.paste("Webhook URL", receiver.URL+"/hush")
	b.press("Add webhook", "Channel added", receiver.URL)
	b.press("Test webhook", "was not delivered", "403")
	b.await(`!document.documentElement.outerHTML.includes("hush")`)
	b.toggle("More webhook settings")
	b.toggle("More email settings")
	b.check("notifications")
	accept.Store(true)
	b.press("Test webhook", "has accepted the test message")
	b.press("Remove webhook", "no longer gets all alarms")
	b.fill("Type", "webhook")
	b.press("Remove", "Channel removed", "Nobody is notified")
	b.open("/audit", "Add notification channel")
	b.await(`!document.documentElement.outerHTML.includes("hush")`)
}

// downloadReport downloads the report, and reads the archive to its end.
func downloadReport(b *tab) {
	b.open("/notifications")
	b.press("Report", "ashlar cluster report")
	b.check("report")
	dir := b.t.TempDir()
	_, err := chromedp.Call(b.ctx, cdpbrowser.SetDownloadBehavior, cdpbrowser.SetDownloadBehaviorParams{Behavior: "allow", DownloadPath: dir})
	e2e.Must(b.t, err)
	b.toggle("Download the report")
	var found []string
	for end := time.Now().Add(3 * time.Minute); len(found) == 0; time.Sleep(100 * time.Millisecond) {
		if found, err = filepath.Glob(dir + "/ashlar-report-*.tar.gz"); err != nil || time.Now().After(end) {
			b.t.Fatalf("no report was downloaded: %v", err)
		}
	}
	file, err := os.Open(found[0])
	e2e.Must(b.t, err)
	defer file.Close()
	plain, err := gzip.NewReader(file)
	e2e.Must(b.t, err)
	files := -1
	for archive := tar.NewReader(plain); err == nil; files++ {
		_, err = archive.Next()
	}
	if !errors.Is(err, io.EOF) || files < 5 {
		b.t.Errorf("after %d files: %v", files, err)
	}
}

// plannedWork follows an upgrade across a restart of the console, and a shutdown until the console is gone.
func plannedWork(b *tab) {
	f := b.fakeCluster("upgrade-running.json")
	b.open("/upgrade", "1 of 3 machines done")
	b.check("upgrade-running")
	b.eval("window.same = true")
	f.stop()
	b.see("The upgrade also restarts this console")
	f.load("upgrade-stopped.json")
	f.start()
	b.see("Why it stopped", "The way back")
	b.await(`window.same && document.getElementById("stale").hidden`)
	b.check("upgrade-stopped")
	b.press("Change to 0.2.0", "I/O to pool cold pauses")
	b.check("upgrade-confirm")

	f.load("planned-work.json")
	b.open("/machine?name=m2", "12 raft leaders", "256 GiB of 1 TiB")
	b.check("machine-work")
	b.open("/work", "rebuild", "210 MB/s")
	b.check("tasks")
	b.open("/salvage?lost=1,2", "Volumes to accept", "This cannot be undone")
	b.check("salvage")
	b.open("/machines", "maintenance", "draining")
	b.check("machines-work")
	b.press("shutting down", "Stopping the gateways")
	f.stop()
	b.see("The shutdown also stops this console", "To start the cluster again")
	b.check("shutdown")
}
