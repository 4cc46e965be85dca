package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/netip"
	"net/url"
	"path/filepath"
	"regexp"
	"strings"
)

// metricsOffset is the distance from the port of the metaserver of "ashlar dev" to that of its metrics.
const metricsOffset = 40

const asJSON = "application/json"

// sender sends a request through one interface, and returns the response.
type sender func(ctx context.Context, request string) (string, error)

// signIn creates the user of the HTTP API and the console.
func (s *site) signIn(ctx context.Context) (err error) {
	if s.token, err = s.field(ctx, "user create bench --role admin", "token"); err != nil {
		return err
	}
	if s.browser.Jar, err = cookiejar.New(nil); err != nil {
		return err
	}
	_, err = s.page(ctx, "/sign-in do=token&token="+url.QueryEscape(s.token))
	return err
}

// field runs a command, and returns the first string field with that name in its JSON.
func (s *site) field(ctx context.Context, command, name string) (string, error) {
	out, err := s.command(ctx, command+" -o json")
	if err != nil {
		return "", err
	}
	m := regexp.MustCompile(`"` + name + `": "([^"]+)"`).FindStringSubmatch(out)
	if m == nil {
		return "", fmt.Errorf("ashlar %s prints no field %s", command, name)
	}
	return m[1], nil
}

// command runs the commands on the lines of text, and returns the output of the last one.
func (s *site) command(ctx context.Context, text string) (string, error) {
	var out []byte
	for line := range strings.Lines(s.expand(text)) {
		var err error
		if out, err = s.c.AdminUntil(ctx, append(strings.Fields(line), "--identity-dir", filepath.Join(s.c.Dir(), "identity"))...); err != nil {
			return "", err
		}
	}
	return string(out), nil
}

// call sends "SERVICE/METHOD JSON" to the HTTP API.
func (s *site) call(ctx context.Context, text string) (string, error) {
	method, body, _ := strings.Cut(s.expand(text), " ")
	return s.fetch(ctx, http.MethodPost, s.c.Console()+"/ashlar.meta.v1."+method, asJSON, body)
}

// page loads "PATH" from the console, or posts "PATH FORM" and loads the page that follows, like a browser.
func (s *site) page(ctx context.Context, text string) (string, error) {
	path, form, posted := strings.Cut(s.expand(text), " ")
	if posted {
		return s.fetch(ctx, http.MethodPost, s.c.Console()+path, "application/x-www-form-urlencoded", form)
	}
	return s.fetch(ctx, http.MethodGet, s.c.Console()+path, "", "")
}

// scrape loads a page of the metaserver's metrics.
func (s *site) scrape(ctx context.Context, path string) (string, error) {
	meta, err := netip.ParseAddrPort(s.c.Meta[0])
	if err != nil {
		return "", err
	}
	return s.fetch(ctx, http.MethodGet, "http://"+netip.AddrPortFrom(meta.Addr(), meta.Port()+metricsOffset).String()+path, "", "")
}

func (s *site) fetch(ctx context.Context, method, address, contentType, body string) (string, error) {
	q, err := http.NewRequestWithContext(ctx, method, address, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	if contentType != "" {
		q.Header.Set("Content-Type", contentType)
	}
	if contentType == asJSON {
		q.Header.Set("Authorization", "Bearer "+s.token)
	}
	r, err := s.browser.Do(q)
	if err != nil {
		return "", err
	}
	defer r.Body.Close()
	out, err := io.ReadAll(r.Body)
	if err == nil && r.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s: %s", address, r.Status, out)
	}
	return string(out), err
}
