package console

import (
	"fmt"
	"html"
	"net/http"
	"net/url"
	"regexp"
	"strings"
)

// Handlers and templates write addresses from the console's root, such as /volumes. A reverse proxy may serve that root
// below a path prefix, so render and redirect make each address relative before it reaches the browser.

// address returns a path with a query string, built from alternating names and values.
func address(path string, pairs ...any) string {
	q := url.Values{}
	for i := 0; i+1 < len(pairs); i += 2 {
		q.Set(text(pairs[i]), text(pairs[i+1]))
	}
	return path + "?" + q.Encode()
}

// root returns the relative URL of the console's root, with a trailing slash.
func (v *visit) root() string {
	return "./" + strings.Repeat("../", max(strings.Count(v.r.URL.EscapedPath(), "/")-1, 0))
}

// relative makes the addresses in a rendered page relative. Templates escape the quotation marks in values, so text from
// users never matches.
func (v *visit) relative(page string) string {
	root := v.root()
	return strings.NewReplacer(`href="/`, `href="`+root, `src="/`, `src="`+root, `action="/`, `action="`+root).Replace(page)
}

// redirect sends the browser to an address of the console. http.Redirect would make the address absolute.
func (v *visit) redirect(to string) {
	to = v.root() + strings.TrimPrefix(to, "/")
	v.w.Header().Set("Location", to)
	v.w.Header().Set("Content-Type", "text/html; charset=utf-8")
	v.w.WriteHeader(http.StatusSeeOther)
	fmt.Fprintf(v.w, "<a href=\"%s\">Continue</a>\n", html.EscapeString(to))
}

var prefixForm = regexp.MustCompile(`^(/[\w.~%-]+)+$`)

// prefixOf returns the path prefix that a reverse proxy has removed from a request, or "" if it names none.
func prefixOf(r *http.Request) string {
	if prefix := strings.TrimSuffix(r.Header.Get("X-Forwarded-Prefix"), "/"); prefixForm.MatchString(prefix) {
		return prefix
	}
	return ""
}
