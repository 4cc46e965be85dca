//go:build e2e

package browser

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
)

const (
	hostName = "iqn.2026-12.com.example:host-1"
	// hostile is markup that sets window.hit if it runs.
	hostile = `"'><img src=x onerror=window.hit=1><script>window.hit=1</script>`
)

var targetName = regexp.MustCompile(`iqn\.2026-11\.dev\.ashlar:v\.[0-9a-f]+`)

// work runs a load through a portal until the test ends, or until stop.
func (b *tab) work(portal, target, name string, cfg load.Config) (stop func()) {
	return b.workAs(portal, initiator.Config{Target: target, Name: name}, cfg)
}

// workAs is work for a host that may have credentials.
func (b *tab) workAs(portal string, host initiator.Config, cfg load.Config) (stop func()) {
	client := load.NewClient(host, portal)
	ctx, cancel := context.WithCancel(b.t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { load.New(client, cfg).Run(ctx) })
	stop = sync.OnceFunc(func() { cancel(); wg.Wait(); client.Close() })
	b.t.Cleanup(stop)
	return stop
}

var light = load.Config{Blocks: 4096, Depth: 2, MaxBlocks: 32, ReadPct: 40, Pause: 10 * time.Millisecond}

// TestConsole does each flow of the console, one after the other on one cluster.
func TestConsole(t *testing.T) {
	b := newTab(t, cluster.Options{Chunkservers: 4, Gateways: 2, Env: []string{
		"ASHLAR_TRASH_KEEP=1h", "ASHLAR_LOG_BYTES=268435456", "ASHLAR_OPERATIONS=1",
	}})
	for _, flow := range []struct {
		name string
		run  func(*tab)
	}{
		{"bind", bind},
		{"snapshots", snapshots},
		{"trash", trash},
		{"several volumes", severalVolumes},
		{"schedule", schedule},
		{"targets", targets},
		{"pools", pools},
		{"limits", limits},
		{"hostile names", hostileNames},
		{"another site", anotherSite},
		{"users", users},
		{"dead machine", deadMachine},
		{"failing disk", failingDisk},
		{"degraded volumes", degradedVolumes},
		{"incident", incident},
		{"planned work", plannedWork},
		{"catch-up", catchUp},
		{"machines", machines},
		{"notifications", notifications},
		{"maintenance", maintenance},
		{"report", downloadReport},
		{"cluster", clusterFlow},
		{"no metaserver", noMetaserver},
	} {
		if !t.Run(flow.name, func(t *testing.T) { flow.run(&tab{t, b.ctx, b.cl, b.axe, b.console}) }) {
			return
		}
	}
}

// bind goes from the first page to a host that is connected.
func bind(b *tab) {
	b.open("/", "No host is logged in")
	b.press("New volume", "demo")
	b.fill("Name", "db")
	b.fill("Size", "64")
	b.press("Create", "Enter the size with a unit")
	b.check("volumes-refused")
	b.fill("Size", "64M")
	b.press("Create", "Volume created", "cat /etc/iscsi/initiatorname.iscsi")
	b.check("bind")
	b.fill("Linux", kb.ArrowRight)
	b.see("Get-InitiatorPort")
	b.fill("Initiator name", "InitiatorName="+hostName)
	b.press("Bind", "Connect-IscsiTarget", "Waiting for the host to log in")
	b.check("connect")
	b.press("Linux", "iscsiadm")
	commands := b.eval(`document.getElementById("commands").textContent`)
	if want := b.admin("volume", "bind", "db", "--to", hostName, "--commands", "linux"); commands != want {
		b.t.Errorf("the page has\n%s\nand the command line\n%s", commands, want)
	}
	b.toggle("Copy")
	b.await(`document.getElementById("copied").textContent === "Copied"`)
	target := targetName.FindString(commands)
	_, secret, _ := strings.Cut(commands, "user=ashlar secret=")
	secret, _, _ = strings.Cut(secret, " ")
	b.workAs(b.cl.Portals[0], initiator.Config{Target: target, Name: hostName, ChapUser: "ashlar", ChapSecret: secret}, light)
	b.see("Connected through 1 of 2 gateways")
	second, err := wire.Open(b.t.Context(), b.cl.Portals[1], wire.Login{Initiator: hostName, Target: target, User: "ashlar", Secret: secret})
	e2e.Must(b.t, err)
	defer second.Close()
	b.see("Connected through 2 of 2 gateways")
	b.await(`document.activeElement.matches("[data-copy]")`) // the refresh has left the focus alone
	second.Close()                                           // it answers no pings, so a slow run would report a lost path
	b.check("connected")
	b.press("Go to the volume", "connected")
	b.await(`parseFloat(document.querySelector(".key.line1 strong").textContent) > 0 && document.querySelector("path.line").getAttribute("d")`)
	b.press("Resize", "it can never shrink")
	b.fill("New size", "128 TB")
	b.press("Resize", "is far more than", "Continue anyway, with 128 TB")
	b.check("resize")
	b.fill("New size", "128 MB")
	b.press("Resize", "Volume resized", "128 MiB")
	b.press("Snapshot")
	b.fill("Snapshot name", "early")
	b.press("Take snapshot")
	b.press("Roll back to early")
	b.fill("Type the volume name", "db")
	b.press("Roll back", hostName, "choose “Hosts may stay logged in”")
	b.admin("volume", "snapshot", "delete", "db@early")
	b.press("Cancel")
	b.press("Show 24 hours", "Last 24 hours")
	b.admin("volume", "create", "spare", "--size", "32M")
	b.admin("volume", "bind", "spare", "--no-chap", "--to", "iqn.2026-12.com.example:absent")
	b.press("Hosts", hostName, "db", "iqn.2026-12.com.example:absent not logged in")
	b.check("hosts")
	b.admin("volume", "unbind", "--yes", "spare")
	b.admin("volume", "delete", "spare", "--now")
	b.admin("volume", "create", "aaa", "--size", "32M")
	b.open("/volumes")
	b.await(`document.querySelector("tbody tr").innerText.includes("aaa") && document.getElementById("verdict").innerText === "Healthy"`)
	b.fill("Order", "Busiest")
	b.press("Search")
	b.await(`document.querySelector("tbody tr").innerText.includes(%q)`, hostName)
	b.check("volumes")
	b.press("Overview", hostName, "4 of 4 up", "2 of 2 up", "No volume is being backed up")
	b.await(`document.getElementById("slow-volumes").innerText.includes("db")`)
	b.check("overview")
	b.press(b.eval(`document.querySelector("#space tbody a").textContent`), "Directory", "Last heartbeat", "Latency")
	b.press("Scrub now", "Scrub started", "The last scrub ended", "no damaged blocks")
	b.check("charts")
}

func snapshots(b *tab) {
	b.open("/volumes")
	b.fill("Filter by name", "DB")
	b.press("Search")
	b.await(`document.querySelectorAll("tbody tr").length === 1`)
	b.press("db", "No snapshots")
	b.press("Snapshot")
	b.fill("Snapshot name", "monday")
	b.press("Take snapshot", "Snapshot created")
	b.press("Labels")
	b.fill("Label key", "team")
	b.fill("Label value", "shop")
	b.press("Set label", "Labels saved", "team=shop")
	b.check("volume")
	b.press("Labels", "team shop")
	b.check("labels")
	b.press("Cancel")
	b.press("Clone monday")
	b.check("clone")
	b.fill("Clone name", "copy")
	b.press("Clone", "Clone created", "Based on db@monday")
	b.press("Flatten", "no longer depends on db@monday")
	b.press("Flatten", "Flatten started")
	b.open("/volume?name=db", "not connected")
	b.press("Move", "The move will copy")
	b.check("move")
	b.press("Move to pool default", "Move started")
	b.await(`!document.body.innerText.includes("is moving")`)
	b.press("Roll back to monday", "Its current content is saved")
	b.fill("Type the volume name", "copy")
	b.press("Roll back", "Nothing was changed")
	b.check("confirm")
	b.fill("Type the volume name", "db")
	b.press("Roll back", "have not logged out") // the host has only lost its connection
	b.toggle("Hosts may stay logged in")
	b.fill("Type the volume name", "db")
	b.press("Roll back", "Volume rolled back", "before-rollback")
	b.press("Delete before-rollback", "will be deleted permanently")
	b.fill("Type the volume name", "db")
	b.press("Delete", "Snapshot deleted")
	b.await(`!document.body.innerText.includes("before-rollback")`)
	b.admin("volume", "snapshot", "schedule", "aaa", "--every", "60h", "--keep", "4w") // not db: later flows count its snapshots
	b.open("/volume?name=aaa", "takes a snapshot every 60 hours, and keeps 4 weekly")
}

func trash(b *tab) {
	remove := func() {
		b.press("Delete", "Snapshots deleted with it: 1", "from the trash for up to 60 min")
		b.fill("Type the volume name", "db")
		b.press("Delete", "Volume moved to the trash", "Kept until")
	}
	b.open("/volume?name=demo")
	b.press("Delete", "Unmap from "+b.cl.Target)
	b.open("/volume?name=db")
	b.press("Delete", "The volume is bound")
	b.press("Unbind its hosts")
	b.press("Unbind", "loses access to this volume immediately")
	b.fill("Type the volume name", "db")
	b.press("Unbind", "have not logged out")
	b.toggle("Continue anyway")
	b.fill("Type the volume name", "db")
	b.press("Unbind", "Host unbound", "No host has access to this volume")
	remove()
	b.check("trash")
	b.open("/space", "Usable free space", "Reserve", "The commands delete data permanently")
	b.check("space")
	b.open("/trash", "Kept until")
	b.press("Undelete db", "Volume restored", "monday")
	remove()
	b.press("Delete permanently db", "will be deleted permanently")
	b.fill("Type the volume name", "db")
	b.press("Delete", "Volume deleted permanently", "The trash is empty")
}

// hostileNames puts markup wherever a host or a visitor chooses a text.
func hostileNames(b *tab) {
	const name = `iqn.2026-12.com.example:"'><script>alert(1)</script>$(id)`
	h, err := wire.Open(b.t.Context(), b.cl.Portals[0], wire.Login{Initiator: name, Target: b.cl.Target, Keys: wire.WithKeys("InitiatorAlias=" + hostile)})
	e2e.Must(b.t, err)
	defer h.Close()
	b.open("/hosts", name, hostile)
	b.check("hostile-hosts")
	b.open("/", name)
	b.check("hostile-overview")
	b.open("/cluster", `"'><img s`)
	b.check("hostile-cluster")
	b.open("/volumes")
	b.fill("Name", hostile)
	b.fill("Size", "1G")
	b.press("Create", "is not a valid volume name")
	b.check("hostile-volumes")
	b.open("/export?name=demo")
	b.fill("Linux", kb.ArrowLeft)
	b.fill("Initiator name", name)
	b.press("Bind", "another writer would corrupt its data")
	b.fill("CHAP user", hostile)
	b.fill("CHAP secret", "twelve bytes")
	b.toggle("Share the volume")
	b.press("Bind", `initiator-name='iqn.2026-12.com.example:"'\''><script>alert(1)</script>$(id)' `, "SECRET stands for")
	b.check("hostile-connect")
	b.open("/connect?name=demo&host=iqn.2026-12.com.example:other", "is not bound to this host")
	b.open("/nowhere", "Page not found")
	b.check("missing")
}

// anotherSite has a page of another site post a form, and asks under the name of another site.
func anotherSite(b *tab) {
	site := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `<!doctype html><form method=post action="%s/volumes"><input name=name value=forged><input name=size value=1G><button name=do value=create>Win</button></form>`,
			b.cl.Console())
	}))
	defer site.Close()
	e2e.Must(b.t, chromedp.Do(b.ctx, chromedp.Navigate(site.URL)))
	b.press("Win", "cross-origin request detected")
	b.open("/volume?name=forged", "There is no volume")
	r, err := http.NewRequestWithContext(b.t.Context(), http.MethodGet, b.cl.Console(), http.NoBody)
	e2e.Must(b.t, err)
	r.Host = "example.com"
	resp, err := http.DefaultClient.Do(r)
	e2e.Must(b.t, err)
	resp.Body.Close()
	if resp.StatusCode != http.StatusMisdirectedRequest {
		b.t.Error(resp.Status)
	}
}

func users(b *tab) {
	b.open("/users", "This page is for admins")
	b.press("Sign in", "No password yet?")
	b.check("sign-in")
	b.paste("Token", b.admin("user", "create", "anna", "--role", "admin"))
	b.press("Sign in with the token", "anna (admin)")
	b.press("Settings")
	b.press("Users", "New user")
	b.fill("Name", "anna")
	b.press("Create", "choose “New token”")
	b.fill("Name", "ben")
	b.press("Create", "Token for ben")
	b.check("users")
	token := b.eval(`document.getElementById("token").textContent`)
	b.press("anna", "Password for anna")
	b.check("account")
	b.fill("New password", "a long password")
	b.fill("Confirm new password", "a long password")
	b.press("Set password", "Password set")
	b.press("Sign out", "No password yet?")
	b.paste("Token", token)
	b.press("Sign in with the token", "ben (viewer)")
	b.await(`!document.body.innerText.includes("New volume")`)
	b.open("/sign-in")
	b.fill("User", "anna")
	b.fill("Password", "a long password")
	b.press("Sign in", "anna (admin)")
	b.open("/users")
	b.press("Remove ben", "Programs that use the token stop working")
	b.fill("Type", "ben")
	b.press("Remove", "User removed")
	b.toggle("New token for anna")
	b.press("Replace the token of anna", "Token for anna", "You stay signed in")
	token = b.eval(`document.getElementById("token").textContent`)
	b.open("/sign-in", "No password yet?")
	b.paste("Token", token)
	b.press("Sign in with the token", "anna (admin)")
	b.press("Activity")
	b.press("Audit", "Remove user", "Set password", "user anna", "onerror")
	b.await(`!document.body.innerText.includes("a long password")`)
	b.check("audit")
	b.fill("Volume", "db")
	b.press("Search", "Resize volume volume db size 128 MiB", "Delete volume now yes volume id")
	b.await(`!document.body.innerText.includes("Remove user")`)
}

// clusterFlow drains a chunkserver while the others hang for a moment, so that a move lasts.
func clusterFlow(b *tab) {
	b.open("/disks", "ID 4")
	name := b.eval(`document.querySelector("tbody a[href*='id=4']").textContent`)
	b.press(name, "Health unknown")
	b.work(b.cl.Portals[0], b.cl.Target, hostName, light)
	var drained struct{ Copysets int } // 12, or one more if the chunkserver has registered late
	e2e.Must(b.t, json.Unmarshal([]byte(b.admin("chunkserver", "show", "4", "-o", "json")), &drained))
	b.press("Drain "+name, "Drain started")
	b.press("Diagram", "gateway-2", "Replicas being copied")
	e2e.Must(b.t, b.cl.Signal("chunkserver-1", syscall.SIGSTOP))
	e2e.Must(b.t, b.cl.Signal("chunkserver-2", syscall.SIGSTOP))
	b.await(`document.querySelector(".move text")?.textContent.includes("→") && document.querySelectorAll(".picture .box.critical").length === 2`)
	b.check("cluster")
	b.press("Activity")
	b.press("Tasks", "drain", "chunkserver 4", fmt.Sprintf("of %d copysets", drained.Copysets), "move")
	b.await(`document.querySelector("#verdict .critical")?.innerText.includes("problem")`)
	b.check("work")
	b.press("Overview", "alarms with this cause", "2 of 4 up", "Start the daemons of disk 1", "Too few for")
	b.check("overview-problems")
	b.toggle("Pause")
	e2e.Must(b.t, b.cl.Signal("chunkserver-1", syscall.SIGCONT))
	e2e.Must(b.t, b.cl.Signal("chunkserver-2", syscall.SIGCONT))
	time.Sleep(5 * time.Second)
	b.see("2 of 4 up")
	b.toggle("Pause")
	b.see("4 of 4 up")
	b.press("Activity", "critical", "are offline")
	b.check("incidents")
	b.press("Its events", "These are the events", "alarm")
	b.check("incident-events")
	b.open("/charts?kind=disk&id=4")
	b.press("Cancel drain "+name, "Drain canceled")
}

// noMetaserver: an open page says that it is old, a new one says why there is none, and both come back by themselves.
func noMetaserver(b *tab) {
	b.open("/volumes", "demo")
	e2e.Must(b.t, b.cl.Kill("metaserver-1"))
	b.see("This page was last updated at", "No metadata service is available")
	b.open("/volumes", "Nothing can be")
	b.check("no-metaserver")
	e2e.Must(b.t, b.cl.StartRole(b.t.Context(), "metaserver-1"))
	b.see("demo", "carl (admin)")
}

// TestPicture makes the picture of the README: the first page of a small cluster after a minute of load.
func TestPicture(t *testing.T) {
	file := os.Getenv("E2E_PICTURE")
	if file == "" {
		t.Skip("make picture runs it")
	}
	dir := os.Getenv("E2E_PICTURE_DIR")
	if dir == "" {
		// Run again in namespaces, so that the picture has no temporary path, and neither this machine's name nor its serial numbers.
		const script = `set -e
			hostname demo
			echo DEMO0001 >"$0/serial"
			for file in /sys/block/*/serial /sys/block/*/device/serial; do
				if [ -f "$file" ]; then mount --bind "$0/serial" "$file"; fi
			done
			mount --bind "$0" /srv
			E2E_PICTURE_DIR=/srv/ashlar exec "$1" -test.run '^TestPicture$'`
		if out, err := exec.CommandContext(t.Context(), "unshare", "-r", "-m", "-u", "sh", "-c", script, t.TempDir(), os.Args[0]).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		return
	}
	b := newTab(t, cluster.Options{Dir: dir, Metaservers: 2, Gateways: 2, Env: []string{"ASHLAR_LOG_BYTES=268435456"}})
	for i, name := range []string{"db", "mail", "web"} {
		host := fmt.Sprintf("iqn.2026-12.com.example:%s-1", name)
		b.admin("volume", "create", name, "--size", "100G")
		target := targetName.FindString(b.admin("volume", "bind", name, "--no-chap", "--to", host))
		second, err := initiator.Dial(t.Context(), initiator.Config{Portal: b.cl.Portals[1], Name: host, Target: target})
		e2e.Must(t, err)
		defer second.Close()
		b.work(b.cl.Portals[0], target, host, load.Config{Blocks: 1 << 15, Depth: 4 - i, MaxBlocks: 8 << i, ReadPct: 70, Pause: 2 * time.Millisecond << i})
		time.Sleep(20 * time.Second)
	}
	b.open("/", "Healthy")
	b.picture(file)
}
