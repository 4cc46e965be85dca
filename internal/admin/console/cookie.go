package console

import (
	"context"
	"net/http"
	"regexp"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// cookie returns the cookie for a token. Below a path prefix it is limited to that prefix, so that the other applications
// of the site do not get it. Browsers accept __Host- and __Secure- over HTTPS only, and __Host- only for a whole site.
func (v *visit) cookie(secret string, life time.Duration) *http.Cookie {
	k := &http.Cookie{
		Name: "ashlar", Value: secret, Path: prefixOf(v.r) + "/", MaxAge: int(life.Seconds()),
		Secure: v.r.TLS != nil, HttpOnly: true, SameSite: http.SameSiteStrictMode,
	}
	if k.Secure && k.Path == "/" {
		k.Name = "__Host-ashlar"
	} else if k.Secure {
		k.Name = "__Secure-ashlar"
	}
	return k
}

var secretForm = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[0-9a-f]{1,128}$`) })

// secret returns the token in the request's cookie, or "".
func (v *visit) secret() string {
	if k, err := v.r.Cookie(v.cookie("", 0).Name); err == nil && secretForm().MatchString(k.Value) {
		return k.Value
	}
	return ""
}

// toSignIn redirects to the sign-in page. It deletes the cookie only if the request had it: the browser may hold a valid
// one that it did not send.
func (v *visit) toSignIn() {
	if v.secret() != "" {
		http.SetCookie(v.w, v.cookie("", -time.Second))
	}
	v.redirect(v.SignInURL())
}

// returnAddressMax limits the address to which a sign-in leads back. With each byte escaped, it still fits into publicFormMax.
const returnAddressMax = publicFormMax / 4

// SignInURL returns the address of the sign-in page that leads back to this page.
func (v *visit) SignInURL() string {
	if to := v.r.URL.RequestURI(); to != "/" && len(to) <= returnAddressMax && v.r.URL.Path != "/sign-in" && pageForm.MatchString(to) {
		return address("/sign-in", "to", to)
	}
	return "/sign-in"
}

// linked reports whether the browser followed a link on another site. It does not send the cookie then.
func (v *visit) linked() bool {
	h := v.r.Header
	return v.r.Method == http.MethodGet && h.Get("Sec-Fetch-Site") == "cross-site" && h.Get("Sec-Fetch-Dest") == "document" && v.secret() == ""
}

var pageForm = regexp.MustCompile(`^/[a-z-]*(\?[!-~]*)?$`)

// link is the page between a link on another site and its target. It forwards the browser from within the console's
// site, so the next request has the cookie. That is safe because a GET changes nothing.
func link(_ context.Context, v *visit) (data, error) {
	to := v.Field("to")
	if !pageForm.MatchString(to) {
		return nil, status.Error(codes.NotFound, "page not found")
	}
	v.w.Header().Set("Refresh", "0; url="+v.root()+to[1:])
	return data{"To": to}, nil
}
