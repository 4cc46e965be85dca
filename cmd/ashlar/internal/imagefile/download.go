package imagefile

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"
)

// download begins to read an image from a server.
func download(ctx context.Context, u *url.URL, idle time.Duration) (*Image, error) {
	name := (&url.URL{Scheme: u.Scheme, Host: u.Host, Path: u.Path}).String() // the query of a signed URL is a secret too
	if u.Scheme != "http" && u.Scheme != "https" {
		return nil, fmt.Errorf("--from %s: give a file, or a URL with http or https", name)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	b := &body{idle: idle, cause: func() error { return context.Cause(ctx) }}
	b.timer = time.AfterFunc(idle, func() { cancel(fmt.Errorf("the server has sent nothing for %v", idle)) })
	defer b.timer.Stop()
	q := (&http.Request{Method: http.MethodGet, URL: u, Header: http.Header{"Accept-Encoding": {"identity"}}}).WithContext(ctx)
	r, err := http.DefaultClient.Do(q)
	if failed := new(url.Error); errors.As(err, &failed) {
		return nil, fmt.Errorf("%s: %w", name, failed.Err)
	}
	if b.ReadCloser = r.Body; r.StatusCode != http.StatusOK {
		return nil, errors.Join(fmt.Errorf("%s: the server answers %s", name, r.Status), r.Body.Close())
	}
	return &Image{Name: name, Size: r.ContentLength, stream: bufio.NewReader(b), closer: b}, nil
}

// body is an answer whose reads have a time limit.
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
		err = errors.New("the server has ended the download too early")
	case err != nil && b.cause() != nil:
		err = b.cause()
	}
	return n, err
}
