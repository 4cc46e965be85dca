package imagefile

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"
)

var (
	// urlStart matches the scheme and the authority of a URL.
	urlStart = regexp.MustCompile(`^\s*[a-zA-Z][a-zA-Z0-9+.-]*://[^/?#]*`)
	// documentType matches the media types of error and sign-in pages.
	documentType = regexp.MustCompile(`(?i)html|xml|json`)
)

const escapeAdvice = "in a user name or password, write # as %23, % as %25, / as %2F, ? as %3F and a space as %20"

// parseURL returns the URL and a display name without secrets. Errors never quote the input, which may contain a
// password anywhere.
func parseURL(text string) (u *url.URL, name string, err error) {
	u, err = url.Parse(strings.TrimSpace(text))
	switch {
	case err != nil || strings.Contains(u.Fragment, "@"):
		return nil, "", errors.New("--from is not a valid URL: " + escapeAdvice)
	case u.Scheme != "http" && u.Scheme != "https":
		return nil, "", fmt.Errorf("--from %s://...: expected a file, or an http or https URL", u.Scheme)
	case u.Host == "":
		return nil, "", errors.New("--from is not a valid URL: it has no host")
	case strings.Contains(urlStart.ReplaceAllString(text, ""), "@"): // a / or ? in a password may have ended the authority early
		return u, "the URL", nil
	}
	return u, (&url.URL{Scheme: u.Scheme, Host: u.Host, Path: u.Path}).String(), nil // the query of a signed URL is a secret too
}

// download starts reading an image from a server.
func (im *Image) download(ctx context.Context) error {
	u, name, err := parseURL(im.o.From)
	if err != nil {
		return err
	}
	im.Name = name
	im.inner = strings.ToLower(path.Base(u.Path))
	ctx, cancel := context.WithCancelCause(ctx)
	b := &body{idle: im.o.Idle, cause: func() error { return context.Cause(ctx) }}
	b.timer = time.AfterFunc(b.idle, func() { cancel(fmt.Errorf("the server has sent nothing for %v", b.idle)) })
	defer b.timer.Stop()
	q := (&http.Request{Method: http.MethodGet, URL: u, Header: http.Header{"Accept-Encoding": {"identity"}}}).WithContext(ctx)
	r, err := http.DefaultClient.Do(q) //nolint:bodyclose // Image.Close does
	if failed := new(url.Error); errors.As(err, &failed) {
		if !strings.Contains(name, "://") && ctx.Err() == nil { // the error would quote a host that is part of a password
			return errors.New("cannot reach the server of the URL. Check its host and port; " + escapeAdvice)
		}
		return fmt.Errorf("%s: %w", name, failed.Err)
	}
	im.closers = append(im.closers, r.Body.Close)
	b.ReadCloser = r.Body
	if r.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: the server returned %s", name, r.Status)
	}
	im.textType = documentType.MatchString(r.Header.Get("Content-Type"))
	im.readSource(ctx, b, r.ContentLength)
	return im.decodeContent(r.Header.Values("Content-Encoding"))
}

// decodeContent undoes the content codings (RFC 9110, 8.4). Object stores send them even though the request asks for
// none.
func (im *Image) decodeContent(headers []string) error {
	for _, coding := range slices.Backward(strings.Split(strings.ToLower(strings.Join(headers, ",")), ",")) {
		coding = strings.TrimPrefix(strings.TrimSpace(coding), "x-")
		i := slices.IndexFunc(compressions, func(c compression) bool { return c.name == coding })
		switch {
		case i >= 0:
			im.inner, _ = compressions[i].strip(im.inner)
			if err := im.decompress(&compressions[i]); err != nil {
				return fmt.Errorf("%s: %w", im.Name, err)
			}
		case !slices.Contains([]string{"", "identity", "none", "binary", "utf-8"}, coding): // some servers put a charset there
			return fmt.Errorf("%s: the server sends the Content-Encoding %.40q, which is not supported: download the image with curl --compressed, and import the file",
				im.Name, coding)
		}
	}
	return nil
}

// body is a response body whose reads time out.
type body struct {
	io.ReadCloser
	idle  time.Duration
	timer *time.Timer
	cause func() error
}

func (b *body) Read(p []byte) (int, error) {
	b.timer.Reset(b.idle)
	defer b.timer.Stop()
	n, err := b.ReadCloser.Read(p)
	switch {
	case errors.Is(err, io.ErrUnexpectedEOF):
		err = errors.New("the server closed the connection too early")
	case err != nil && b.cause() != nil:
		err = b.cause()
	}
	return n, err
}
