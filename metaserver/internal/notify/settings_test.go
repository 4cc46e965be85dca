package notify

import (
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
)

// TestInvalidSettings only validates, and connects to nothing. No error quotes a secret.
func TestInvalidSettings(t *testing.T) {
	hook := func(url, authorization string) Settings {
		return Settings{Webhook: &Webhook{}, Secrets: Secrets{URL: url, Authorization: authorization}}
	}
	mail := func(to, server, tls, user, password string) Settings {
		return Settings{Email: &Email{To: []string{to}, Server: server, TLS: tls, User: user}, Secrets: Secrets{Password: password}}
	}
	with := func(f func(*Settings)) Settings { s := hook("https://127.0.0.1/hush", ""); f(&s); return s }
	for _, c := range []struct {
		s    Settings
		want string
	}{
		{Settings{}, "either a webhook or"},
		{hook("127.0.0.1/hush", ""), "not a valid URL"},
		{hook("ftp://127.0.0.1/hush", ""), "not a valid URL"},
		{hook("http://127.0.0.1/hush\n", ""), "not a valid URL"},
		{hook("http:///hush", ""), "not a valid URL"},
		{hook("http://127.0.0.1:70000/hush", ""), "host or port"},
		{hook("http://127.0.0.1/"+strings.Repeat("hush", 1000), ""), "at most 4000"},
		{hook("https://127.0.0.1/", "hush\r\nX: y"), "printable"},
		{hook("https://127.0.0.1/", "Authorization: hush"), "only its value"},
		{hook("https://u:hush@127.0.0.1/", "hush"), "only one"},
		{hook("http://receiver.invalid/", "hush"), "unencrypted"},
		{hook("http://u:hush@receiver.invalid/", ""), "unencrypted"},
		{with(func(s *Settings) { s.Name = "https://127.0.0.1/hush" }), "is a URL"},
		{with(func(s *Settings) { s.Name = "a b" }), "not a valid channel name"},
		{with(func(s *Settings) { s.Severity = "info" }), "warning or critical"},
		{with(func(s *Settings) { s.Webhook.Heartbeat = time.Second }), "between 10s and 24h"},
		{with(func(s *Settings) {
			s.Webhook.Heartbeat = time.Minute
			s.Severity = "critical"
		}), "gets no alarms"},
		{with(func(s *Settings) { s.CA = "hush" }), "no certificate"},
		{with(func(s *Settings) { s.CA = "-----BEGIN CERTIFICATE-----\nhush" }), "damaged"},
		{with(func(s *Settings) { s.CA = "-----BEGIN PRIVATE KEY-----\nhush\n-----END PRIVATE KEY-----\n" }), "private key"},
		{mail("a@example.com\r\nBcc: b@example.com", "127.0.0.1:25", "", "", ""), "not an email address"},
		{mail("A <a@example.com>", "127.0.0.1:25", "", "", ""), "not an email address"},
		{mail("ä@example.com", "127.0.0.1:25", "", "", ""), "not an email address"},
		{mail("a@example.com", "127.0.0.1", "", "", ""), "HOST:PORT"},
		{mail("a@example.com", "smtp://u:hush@127.0.0.1:25", "", "", ""), "HOST:PORT"},
		{mail("a@example.com", "127.0.0.1:25", "ssl", "", ""), "not a TLS mode"},
		{mail("a@example.com", "127.0.0.1:25", "", "", "hush"), "both a user and"},
		{mail("a@example.com", "127.0.0.1:25", noTLS, "u", "hush"), "unencrypted"},
	} {
		if err := c.s.complete(); !apierr.Is(err, apierr.Invalid) || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "hush") {
			t.Errorf("%+v: %v, want %q", c.s.Secrets, err, c.want)
		}
	}
	s := hook("https://u:hush@127.0.0.1:8443/hush?hush", "")
	if err := s.complete(); err != nil || s.destination() != "https://127.0.0.1:8443" || s.Name != "webhook" {
		t.Errorf("%v: %s, %s", err, s.Name, s.destination())
	}
	for server, want := range map[string]string{"127.0.0.1:465": implicitTLS, "127.0.0.1:25": startTLS} {
		if s := mail("a@example.com", server, "", "", ""); s.complete() != nil || s.Email.TLS != want || s.Email.From != "a@example.com" {
			t.Errorf("%+v", s.Email)
		}
	}
}
