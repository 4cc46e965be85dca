package console

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"testing/iotest"
)

// respond sends a request to the routes of a console that admits users only and has no metaserver. headers come in pairs.
func respond(t *testing.T, method, target string, body io.Reader, headers ...string) *httptest.ResponseRecorder {
	t.Helper()
	r := httptest.NewRequestWithContext(t.Context(), method, target, body)
	w := httptest.NewRecorder()
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	(&Console{pages: parsePages()}).routes().ServeHTTP(w, r)
	return w
}

// resolve returns the path and query that a browser at page makes of an address.
func resolve(t *testing.T, page, address string) string {
	t.Helper()
	u, err := (&url.URL{Path: page}).Parse(address)
	if err != nil {
		t.Fatal(err)
	}
	return u.RequestURI()
}

func TestAddressesStayBelowPrefix(t *testing.T) {
	attribute := regexp.MustCompile(`(?:href|src|action)="([^"#]+)`)
	for _, path := range []string{"/sign-in", "/nowhere", "/no/such/page/", "/volumes", "/"} {
		w := respond(t, "GET", path, nil)
		found := attribute.FindAllStringSubmatch(w.Body.String(), -1)
		if len(found) == 0 {
			t.Errorf("%s has no address", path)
		}
		for _, m := range found {
			if to := resolve(t, "/ashlar"+path, m[1]); !regexp.MustCompile(`^/ashlar/(static/[a-z.]+|[a-z-]*|sign-in\?to=.*)$`).MatchString(to) {
				t.Errorf("%s: %s leads to %s", path, m[1], to)
			}
		}
		if to := resolve(t, "/ashlar"+path, w.Header().Get("Location")); w.Code == http.StatusSeeOther && !strings.HasPrefix(to, "/ashlar/sign-in") {
			t.Errorf("%s redirects to %s", path, to)
		}
	}
}

// TestAddressesCanBeRewritten finds addresses in a form that visit.relative would miss.
func TestAddressesCanBeRewritten(t *testing.T) {
	missed := regexp.MustCompile(`(?i)\b(href|src|action)(\s+=|=[^"])|\b(srcset|poster|ping)=|url\(["']?/`)
	for dir, form := range map[string]*regexp.Regexp{"pages": missed, "static": regexp.MustCompile("[\"'`(]/[a-z\"'`]")} {
		entries, err := files.ReadDir(dir)
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range entries {
			if content, err := files.ReadFile(dir + "/" + e.Name()); err != nil || form.Match(content) {
				t.Errorf(`%s: %q does not work below a path prefix: write href="/…", src="/…" or action="/…" in a template (%v)`, e.Name(), form.Find(content), err)
			}
		}
	}
}

func TestCookieScope(t *testing.T) {
	for _, c := range []struct{ url, prefix, name, path string }{
		{"http://localhost/", "", "ashlar", "/"},
		{"https://localhost/", "", "__Host-ashlar", "/"},
		{"https://localhost/", "/", "__Host-ashlar", "/"},
		{"https://localhost/", "/storage/ashlar/", "__Secure-ashlar", "/storage/ashlar/"},
		{"https://localhost/", "/a; Domain=example.com", "__Host-ashlar", "/"},
	} {
		v := &visit{r: httptest.NewRequestWithContext(t.Context(), "GET", c.url, nil)}
		v.r.Header.Set("X-Forwarded-Prefix", c.prefix)
		if k := v.cookie("00", signInLife); k.Name != c.name || k.Path != c.path {
			t.Errorf("%+v: %v", c, k)
		}
	}
}

func TestLinkFromAnotherSite(t *testing.T) {
	crossSite := []string{"Sec-Fetch-Site", "cross-site", "Sec-Fetch-Dest", "document"}
	if w := respond(t, "GET", "/volume?name=d", nil); w.Header().Get("Set-Cookie") != "" {
		t.Errorf("a request without the cookie deletes it: %v", w.Header())
	}
	w := respond(t, "GET", "/volume?name=d", nil, crossSite...)
	w = respond(t, "GET", resolve(t, "/volume", w.Header().Get("Location")), nil, crossSite...)
	if w.Code != http.StatusOK || w.Header().Get("Refresh") != "0; url=./volume?name=d" {
		t.Errorf("%d %v", w.Code, w.Header())
	}
	for _, to := range []string{"", "//example.com", "https://example.com", "/../other", `/\example.com`, "/?a\r\nb"} {
		if w := respond(t, "GET", address("/link", "to", to), nil); w.Code != http.StatusNotFound || w.Header().Get("Refresh") != "" {
			t.Errorf("%q: %d %v", to, w.Code, w.Header())
		}
	}
}

func TestFormIsReadAfterAuthentication(t *testing.T) {
	form := []string{"Content-Type", "application/x-www-form-urlencoded"}
	if w := respond(t, "POST", "/volumes", iotest.ErrReader(context.Canceled), form...); w.Code != http.StatusSeeOther {
		t.Errorf("the form of a stranger was read: %d", w.Code)
	}
	if w := respond(t, "POST", "/sign-in", strings.NewReader("user="+strings.Repeat("a", 16<<10)), form...); !strings.Contains(w.Body.String(), "too long") {
		t.Errorf("a long sign-in form was read: %d", w.Code)
	}
}
