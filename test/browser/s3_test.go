//go:build e2e

package browser

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/buckettest"
	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
)

// TestConsoleS3 keeps a repository on an S3 server with only the console's forms. The server is behind a proxy that can hang,
// or damage the data of a backup.
func TestConsoleS3(t *testing.T) {
	server := buckettest.StartServer(t)
	upstream, err := url.Parse(server.Endpoint)
	e2e.Must(t, err)
	var hangs atomic.Bool
	var damagedKeys atomic.Pointer[string]
	forward := httputil.NewSingleHostReverseProxy(upstream) // it keeps the signed Host header
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch part := damagedKeys.Load(); {
		case hangs.Load():
			_, _ = io.Copy(io.Discard, r.Body) // only then does the server notice that the client has gone
			<-r.Context().Done()
		case part != nil && r.Method == http.MethodGet && strings.Contains(r.URL.Path, *part):
			forward.ServeHTTP(zeroedBody{w}, r)
		default:
			forward.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(proxy.Close)
	b := newTab(t, cluster.Options{Volume: "demo=16MiB"})
	b.signInAsAdmin()
	stop := b.work(b.cl.Portals[0], b.cl.Target, hostName, light)
	location := server.NewConfig().URL
	fillBucket := func(name, secret string) {
		b.paste("Name", name)
		b.paste("Location", location)
		b.paste("S3 endpoint", proxy.URL)
		b.paste("Region", server.Region)
		b.paste("Access key", server.AccessKeyID)
		b.paste("Secret key", secret)
	}

	b.open("/add-repository")
	fillBucket("offsite", "wrong")
	key, err := os.ReadFile(b.download("Download the key file", t.TempDir()))
	e2e.Must(t, err)
	b.toggle("I have stored")
	b.press("Create repository", "the secret does not match the access key")
	b.paste("Secret key", server.AccessKeySecret)
	b.press("Create repository", "Repository created", "working")
	b.await(`!document.documentElement.outerHTML.includes(%q)`, server.AccessKeySecret)

	stop()
	b.open("/volume?name=demo")
	b.press("Back up")
	b.press("Back up now", "Backup started", "backed up")
	b.press("All backups of demo")
	id := b.eval(`document.querySelector("#list a").firstChild.textContent`)
	const idle = `!document.querySelector("#jobs .actions a")`
	b.press(id, "New name for demo")
	b.press("Restore", "Restore started", "Restore of demo-restored")
	b.await(idle)
	if b.content("demo") != b.content("demo-restored") {
		t.Error("the restored volume has other data")
	}

	verify := func(data bool) {
		b.press(id)
		if data {
			b.toggle("Also download")
		}
		b.press("Verify", "Verification started")
		b.await(idle)
	}
	const damaged = `document.querySelector("#list tbody tr:last-child td:last-child").textContent === "damaged"`
	damagedKeys.Store(new("/data/" + id + "/"))
	verify(true)
	b.await(damaged)
	b.await(idle)
	b.press("Manage offsite")
	b.press("Remove repository")
	b.fill("Type", "offsite")
	b.press("Remove", "Repository removed")
	b.open("/add-repository?existing=yes")
	fillBucket("again", server.AccessKeySecret)
	b.eval(`document.querySelector("textarea[name=key]").value = %q`, key)
	b.press("Add repository", "Repository added", id)
	b.await(damaged)
	verify(false)
	b.await(damaged)

	hangs.Store(true)
	b.open("/scan?repository=again", "repository again")
	b.await(`!/no metaserver/i.test(document.body.innerText)`)
	hangs.Store(false)
	proxy.CloseClientConnections()
}

// zeroedBody sends zeroes in the place of a body.
type zeroedBody struct{ http.ResponseWriter }

func (w zeroedBody) Write(p []byte) (int, error) { return w.ResponseWriter.Write(make([]byte, len(p))) }

// content returns the data of a volume, which must not be all zeroes.
func (b *tab) content(volume string) string {
	file := filepath.Join(b.t.TempDir(), "image")
	b.admin("volume", "snapshot", "create", volume, "--name", "compared")
	b.admin("volume", "export", volume+"@compared", file)
	data, err := os.ReadFile(file)
	e2e.Must(b.t, err)
	if strings.Trim(string(data), "\x00") == "" {
		b.t.Fatalf("volume %s is empty", volume)
	}
	return string(data)
}
