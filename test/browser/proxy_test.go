//go:build e2e

package browser

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
)

// TestBelowPrefix uses the console below /ashlar/ of a proxy, and follows a link to it from another site.
func TestBelowPrefix(t *testing.T) {
	b := newTab(t, cluster.Options{Args: []string{"--closed"}})
	console, err := url.Parse(b.cl.Console())
	e2e.Must(t, err)
	mux := http.NewServeMux()
	mux.Handle("/ashlar/", http.StripPrefix("/ashlar", &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(console)
		r.Out.Host = r.In.Host
		r.Out.Header.Set("X-Forwarded-Prefix", "/ashlar")
	}}))
	mux.HandleFunc("/wiki", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, `<!doctype html><a href="%s/ashlar/volume?name=db">The volume</a><p>cookies: %d</p>`, r.FormValue("site"), len(r.Cookies()))
	})
	mux.HandleFunc("/", func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/favicon.ico" { // for the wiki
			t.Errorf("the browser asks for %s", r.URL)
		}
	})
	proxy := httptest.NewServer(mux)
	defer proxy.Close()
	visit := func(address string, texts ...string) {
		e2e.Must(t, chromedp.Do(b.ctx, chromedp.Navigate(address)))
		b.see(texts...)
	}

	visit(proxy.URL+"/ashlar/", "No password yet?")
	b.paste("Token", b.admin("user", "create", "anna", "--role", "admin"))
	b.press("Sign in with the token", "anna (admin)")
	b.press("New volume", "demo")
	b.fill("Name", "db")
	b.fill("Size", "64M")
	b.press("Create", "Volume created")
	b.press("Volumes", "demo")
	b.admin("volume", "create", "added-later", "--size", "32M")
	b.see("added-later") // by the script
	visit(proxy.URL+"/ashlar/no/such/page", "Page not found")
	b.press("Volumes", "added-later")

	visit(proxy.URL+"/wiki", "cookies: 0")
	visit(strings.Replace(proxy.URL, "127.0.0.1", "localhost", 1)+"/wiki?site="+proxy.URL, "The volume")
	b.press("The volume", "anna (admin)", "No snapshots")
	b.press("anna", "Password for anna")
	b.press("Sign out", "No password yet?")
	visit(strings.Replace(proxy.URL, "127.0.0.1", "localhost", 1)+"/wiki?site="+proxy.URL, "The volume")
	b.press("The volume", "No password yet?")
}
