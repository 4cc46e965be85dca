package notify

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"math"
	"net/http"
	"net/http/httptest"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// example is the message in docs/reference/scripting.md.
func example() *message {
	since := time.Date(2026, 12, 27, 8, 0, 5, 0, time.UTC)
	return &message{
		ID: "mv4xw3lkmnzgk5dfnrsxg43bm5", Kind: kindAlarms, Time: since.Add(35 * time.Second), Console: "https://10.0.0.1:7490",
		Cluster: Cluster{Name: "main", ID: "5f0c9a1e7b3d4c62a8e1f09b6d2c7a43"},
		Notices: []notice{{State: started, Incident: "k5xw4zdfojtgk3tfnz2gs33oon", Episode: "nfxgg2lemvxhi2lenbsxezlbmq", Alarm: Alarm{
			ID: "machine-down", Subject: "machine m2", Machine: "m2", Severity: events.Warning, Title: "A machine is down", Since: since,
			Text: "Machine m2 is down.", Remedy: "Start m2 and check its network.",
		}}},
		Changes: []change{{State: started, ID: "nfxgg2lemvxhi2lenbsxezlbmq", Severity: events.Warning, Since: since, Incident: Incident{
			Cause: "machine-down", Title: "Machine m2 is down", Text: "Machine m2 is down, last seen 35 s ago.", Impact: "I/O continues.",
			Remedy: "Start m2 and check its network.", Volumes: []string{"db"}, VolumeCount: 1, Hosts: []string{"iqn.2026-01.com.example:h1"}, HostCount: 1,
		}}},
	}
}

// serve starts an HTTP server on loopback, and returns its URL and, with TLS, its certificate.
func serve(t *testing.T, config *tls.Config, h http.HandlerFunc) (url, ca string) {
	s := httptest.NewUnstartedServer(h)
	s.Config.ErrorLog = log.New(io.Discard, "", 0)
	t.Cleanup(s.Close)
	s.TLS = config
	if config == nil {
		s.Start()
		return s.URL, ""
	}
	s.StartTLS()
	return s.URL, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw}))
}

// TestWebhookBody: the request is the one that the manual shows.
func TestWebhookBody(t *testing.T) {
	bodies := make(chan []byte, 1)
	url, ca := serve(t, &tls.Config{}, func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost || r.RequestURI != "/hush?a=b" || r.Header.Get("Authorization") != "Bearer t" || r.Header.Get("Content-Type") != "application/json" {
			t.Errorf("%s %s %v", r.Method, r.RequestURI, r.Header)
		}
		body, _ := io.ReadAll(r.Body)
		bodies <- body
		w.WriteHeader(http.StatusNoContent)
	})
	if err := post(t.Context(), Secrets{URL: url + "/hush?a=b", Authorization: "Bearer t"}, ca, example()); err != nil {
		t.Fatal(err)
	}
	page, err := os.ReadFile("../../../docs/reference/scripting.md")
	_, documented, _ := strings.Cut(string(page), "## Webhooks\n")
	_, documented, _ = strings.Cut(documented, "```json\n")
	documented, _, _ = strings.Cut(documented, "```")
	var got, want any
	if body := <-bodies; err != nil || json.Unmarshal(body, &got) != nil || json.Unmarshal([]byte(documented), &want) != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("the body is\n%s\nbut the manual has\n%s", body, documented)
	}
}

// burst returns the largest message, with a text in each incident. Only the incident "the worst" is critical.
func burst(text string) *message {
	m := example()
	m.Notices[0].Text = strings.Repeat(text, 1000/len(text))
	m.Notices = slices.Repeat(m.Notices, noticesMax)
	m.Changes[0].Text = m.Notices[0].Text
	m.Changes = slices.Repeat(m.Changes, changesMax)
	for i := range m.Changes {
		m.Changes[i].ID = fmt.Sprint(i)
	}
	m.Changes[20].Severity = events.Critical
	m.Changes[20].Title = "the worst"
	return m
}

// TestChatText: a burst fits into a chat message with the worst incident first, and names in it mention nobody.
func TestChatText(t *testing.T) {
	text := newStandardFields(burst("<!channel>")).Text
	if len(text) > chatTextMax || strings.Contains(text, "<") || !strings.Contains(text, "Console: ") || !strings.Contains(text, "For the rest") ||
		!strings.HasPrefix(text, "[ashlar main] CRITICAL: the worst, and 39 more\n") {
		t.Error(text)
	}
}

// TestRemedyIsNeverCut: at any limit, the text has the whole remedy or none of it.
func TestRemedyIsNeverCut(t *testing.T) {
	m := example()
	m.Changes[0].Remedy = "ashlar cluster salvage --lost 12,13"
	whole := m.text(math.MaxInt, plain)
	for limit := 200; limit < 2*len(whole); limit++ {
		text := m.text(limit, plain)
		if len(text) > limit || strings.Contains(text, "Remedy") && !strings.Contains(text, "12,13\n") || text != whole && !strings.Contains(text, "For the rest") {
			t.Fatalf("at %d bytes:\n%s", limit, text)
		}
	}
}

// TestWebhookFaults: each fault has its reason, without the URL's path.
func TestWebhookFaults(t *testing.T) {
	ctx, hang := context.WithCancel(t.Context())
	defer hang()
	handler := func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		switch reply := r.URL.Query().Get("reply"); reply {
		case "":
			t.Error("a request has arrived that should not have been sent")
		case "redirect":
			http.Redirect(w, r, "/hush", http.StatusTemporaryRedirect)
		case "hang":
			hang()
			<-r.Context().Done()
		default:
			c, _, _ := w.(http.Hijacker).Hijack()
			_, _ = io.WriteString(c, map[string]string{"500": "HTTP/1.1 500 hush\r\n\r\nhush", "junk": "hush hush\r\n\r\n"}[reply])
			c.Close()
		}
	}
	plain, _ := serve(t, nil, handler)
	secure, ca := serve(t, &tls.Config{}, handler)
	old, _ := serve(t, &tls.Config{MinVersion: tls.VersionTLS10, MaxVersion: tls.VersionTLS11}, handler)
	for _, c := range []struct{ url, ca, want string }{
		{plain + "/hush?reply=500", "", "HTTP status 500 Internal Server Error"},
		{plain + "/hush?reply=redirect", "", "redirects are not followed"},
		{plain + "/hush?reply=junk", "", "not valid in this protocol"},
		{plain + "/hush?reply=close", "", "closed the connection"},
		{secure + "/hush", "", "unknown authority"},
		{strings.Replace(secure, "127.0.0.1", "localhost", 1) + "/hush", ca, "another host name"},
		{strings.Replace(plain, "http", "https", 1) + "/hush", ca, "does not use TLS"},
		{old + "/hush", ca, "refused the TLS handshake"},
		{secure + "/hush?reply=hang", ca, "did not respond in time"},
	} {
		if err := post(ctx, Secrets{URL: c.url}, c.ca, example()); err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "hush") {
			t.Errorf("%s: %v, want %q", c.url, err, c.want)
		}
	}
}
