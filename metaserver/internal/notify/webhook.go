package notify

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/network"
)

const (
	// bodyVersion changes only if a field of the body changes its meaning.
	bodyVersion = 1
	// chatTextMax keeps the field text below the 16,383 characters that Mattermost accepts, and readable.
	chatTextMax = 3000
)

// chatEscapes keeps Slack from reading mentions and links into the text.
var chatEscapes = strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;")

// webhookBody returns the JSON of a message. It avoids the fields to which chat servers give a meaning, such as type and
// channel.
func webhookBody(m *message) ([]byte, error) {
	body := struct {
		Version int    `json:"version"`
		Text    string `json:"text"`
		message
	}{bodyVersion, chatEscapes.Replace(m.text(chatTextMax)), *m}
	if body.Notices == nil {
		body.Notices = []notice{}
	}
	return json.Marshal(body)
}

// post delivers a message to a webhook.
func post(ctx context.Context, s Secrets, ca string, m *message) error {
	body, err := webhookBody(m)
	if err != nil {
		return err
	}
	q, err := http.NewRequestWithContext(ctx, http.MethodPost, s.URL, bytes.NewReader(body))
	if err != nil {
		return errors.New("the webhook's URL is invalid")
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
		return describe(ctx, err)
	}
	_ = r.Body.Close() // it is not read
	status := strings.TrimSpace(fmt.Sprintf("the receiver responded with HTTP status %d %s", r.StatusCode, http.StatusText(r.StatusCode)))
	switch r.StatusCode / 100 {
	case 2:
		return nil
	case 3:
		return errors.New(status + ": redirects are not followed, so add the channel with the final URL")
	}
	return errors.New(status)
}
