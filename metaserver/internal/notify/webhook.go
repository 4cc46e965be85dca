package notify

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/network"
)

const (
	// refusalMax bounds what is read of the body of a refusal, in bytes.
	refusalMax = 8 << 10
	// pauseMax bounds the pause that a receiver can ask for.
	pauseMax = time.Hour
)

// pauseError is a refusal after which the next attempt has to wait.
type pauseError struct {
	error
	pause time.Duration
}

// response is what counts of an HTTP response. The body is read only if the status is an error.
type response struct {
	status     int
	retryAfter string
	body       []byte
}

// post delivers a message to a webhook.
func post(ctx context.Context, s Secrets, ca string, m *message) error {
	u, err := url.Parse(s.URL)
	if err != nil {
		return errInvalidURL
	}
	return postAs(ctx, serviceAt(u).format, *u, s.Authorization, ca, m)
}

// postAs delivers a message in a format.
func postAs(ctx context.Context, format bodyFormat, u url.URL, authorization, ca string, m *message) error {
	secrets := webhookSecrets(&u, authorization)
	if format == discordBody { // otherwise Discord reports no error for a message that it has not saved
		query := u.Query()
		query.Set("wait", "true")
		u.RawQuery = query.Encode()
	}
	s := Secrets{URL: u.String(), Authorization: authorization}
	body, err := format.encode(m)
	if err != nil {
		return err
	}
	r, err := exchange(ctx, s, ca, body)
	if err == nil && format == teamsBody && r.status == http.StatusRequestEntityTooLarge { // the card alone always fits
		body, err = json.Marshal(newTeamsFields(m))
		if err != nil {
			return err
		}
		r, err = exchange(ctx, s, ca, body)
	}
	if err != nil {
		return err
	}
	return r.failure(format, secrets)
}

var errInvalidURL = errors.New("the webhook's URL is invalid")

// exchange sends one request.
func exchange(ctx context.Context, s Secrets, ca string, body []byte) (response, error) {
	q, err := http.NewRequestWithContext(ctx, http.MethodPost, s.URL, bytes.NewReader(body))
	if err != nil {
		return response{}, errInvalidURL
	}
	q.Header.Set("Content-Type", "application/json")
	q.Header.Set("User-Agent", "ashlar")
	if s.Authorization != "" {
		q.Header.Set("Authorization", s.Authorization)
	}
	client := http.Client{
		Transport: &http.Transport{
			Proxy: http.ProxyFromEnvironment, TLSClientConfig: tlsConfig("", ca), DisableKeepAlives: true, MaxResponseHeaderBytes: replyMax,
			DialContext: network.HTTPDialer(&net.Dialer{}),
		},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	defer client.CloseIdleConnections() // also ends a handshake that hangs
	r, err := client.Do(q)
	if err != nil {
		return response{}, describe(ctx, err)
	}
	defer r.Body.Close() //nolint:errcheck // the outcome is known by then
	out := response{status: r.StatusCode, retryAfter: r.Header.Get("Retry-After")}
	if r.StatusCode >= http.StatusBadRequest {
		out.body, _ = io.ReadAll(io.LimitReader(r.Body, refusalMax)) // without a body, the status is the reason
	}
	return out, nil
}

// failure returns why the message was not delivered, or nil if it was.
func (r response) failure(format bodyFormat, secrets []string) error {
	status := strings.TrimSpace(fmt.Sprintf("the receiver responded with HTTP status %d %s", r.status, http.StatusText(r.status)))
	switch r.status / 100 {
	case 2:
		return nil
	case 3:
		return errors.New(status + ": redirects are not followed, so add the channel with the final URL")
	}
	err := errors.New(status + quoteReason(reasonInBody(r.body), secrets))
	if format == discordBody && r.status == http.StatusNotFound { // Discord blocks clients that keep calling a deleted webhook
		return pauseError{err, pauseMax}
	}
	return pauseError{err, r.pause()}
}

// pause returns the delay in the header Retry-After, which is a number of seconds or a date.
func (r response) pause() time.Duration {
	if seconds, err := strconv.ParseFloat(r.retryAfter, 64); err == nil && seconds > 0 {
		return time.Duration(min(seconds, pauseMax.Seconds()) * float64(time.Second))
	}
	if at, err := http.ParseTime(r.retryAfter); err == nil {
		return min(time.Until(at), pauseMax)
	}
	return 0
}
