package notify

import (
	"context"
	"crypto/tls"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"io"
	"mime"
	"mime/quotedprintable"
	"net"
	"net/http/httptest"
	"net/mail"
	"net/textproto"
	"strings"
	"testing"
)

// mailServer serves one SMTP connection on loopback.
type mailServer struct {
	// mode is as in Email, and auth lists the mechanisms.
	mode, auth string
	// replies replaces the reply to the commands with a prefix. "hang" calls hang and never replies.
	replies map[string]string
	hang    func()
	config  *tls.Config

	secure            bool
	credentials, data string
}

func (s *mailServer) serve(c net.Conn) {
	defer func() { c.Close() }()
	s.secure = s.mode == implicitTLS
	if s.secure {
		c = tls.Server(c, s.config)
	}
	for text, line := textproto.NewConn(c), "GREET"; ; {
		reply := s.reply(text, line)
		if reply == "hang" {
			s.hang()
		} else if text.PrintfLine("%s", reply) != nil {
			return
		}
		if line == "STARTTLS" && reply == "220 go" {
			c = tls.Server(c, s.config)
			s.secure = true
			text = textproto.NewConn(c)
		}
		var err error
		if line, err = text.ReadLine(); err != nil {
			return
		}
	}
}

func (s *mailServer) reply(text *textproto.Conn, line string) string {
	ask := func() string {
		_ = text.PrintfLine("334 ")
		answer, _ := text.ReadLine()
		b, _ := base64.StdEncoding.DecodeString(answer)
		return string(b)
	}
	reply := "250 ok"
	switch word, rest, _ := strings.Cut(line, " "); word {
	case "GREET", "STARTTLS":
		reply = "220 go"
	case "EHLO":
		reply = "250-hello\r\n250 AUTH " + s.auth
		if s.mode == startTLS && !s.secure {
			reply = "250-hello\r\n250-STARTTLS\r\n250 AUTH " + s.auth
		}
	case "AUTH":
		b, _ := base64.StdEncoding.DecodeString(strings.TrimPrefix(rest, "PLAIN "))
		s.credentials = string(b)
		reply = "235 ok"
		if rest == "LOGIN" {
			s.credentials = "\x00" + ask() + "\x00" + ask()
		}
	case "DATA":
		_ = text.PrintfLine("354 go")
		b, _ := text.ReadDotBytes()
		s.data = string(b)
	}
	for prefix, other := range s.replies {
		if strings.HasPrefix(line, prefix) {
			return other
		}
	}
	return reply
}

// deliverTo sends a message to s, and waits until s has finished.
func deliverTo(t *testing.T, s *mailServer, mode, user string, trusted bool, m *message) error {
	source := httptest.NewTLSServer(nil) // only for its certificate
	source.Close()
	ca := ""
	s.config = (&tls.Config{Certificates: source.TLS.Certificates})
	if trusted {
		ca = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: source.Certificate().Raw}))
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	s.hang = cancel
	go func() {
		defer close(done)
		if c, err := l.Accept(); err == nil {
			s.serve(c)
		}
	}()
	defer func() { l.Close(); <-done }()
	return sendMail(ctx, &Email{To: []string{"a@example.com", "b@example.com"}, From: "c@example.com", Server: l.Addr().String(), TLS: mode, User: user}, "hush", ca, m)
}

// TestEmail: each way to connect delivers the message, and no text from an alarm becomes a header or ends the message.
func TestEmail(t *testing.T) {
	m := example()
	m.Changes[0].Title = "é\r\nBcc: x@example.com " + strings.Repeat("€", 90)
	m.Changes[0].Text = "é\r\n.\r\n" + strings.Repeat("long ", 199)
	for _, s := range []*mailServer{{mode: startTLS, auth: "LOGIN PLAIN"}, {mode: implicitTLS, auth: "NTLM LOGIN"}, {mode: noTLS}} {
		user, credentials := "u", "\x00u\x00hush"
		if s.mode == noTLS {
			user, credentials = "", ""
		}
		if err := deliverTo(t, s, s.mode, user, true, m); err != nil || s.credentials != credentials || s.secure != (s.mode != noTLS) {
			t.Fatalf("%s: %v, credentials %q", s.mode, err, s.credentials)
		}
		got, err := mail.ReadMessage(strings.NewReader(s.data))
		if err != nil {
			t.Fatal(err)
		}
		subject, _ := new(mime.WordDecoder).DecodeHeader(got.Header.Get("Subject"))
		body, _ := io.ReadAll(quotedprintable.NewReader(got.Body))
		if !strings.HasPrefix(subject, "[ashlar main] WARNING: é  Bcc:") || got.Header.Get("Bcc") != "" ||
			got.Header.Get("Message-Id") != "<"+m.ID+"@example.com>" || string(body) != m.text(1<<20, plain) {
			t.Errorf("%s:\n%s", s.mode, s.data)
		}
		for line := range strings.Lines(s.data) {
			if len(line) > 998 || !headerSafe(strings.TrimSpace(line)) {
				t.Errorf("an invalid line: %q", line)
			}
		}
	}
}

func TestEmailFaults(t *testing.T) {
	for _, c := range []struct {
		server, client, command, reply string
		untrusted                      bool
		want                           string
	}{
		{server: noTLS, client: startTLS, want: "does not offer STARTTLS"},
		{server: noTLS, client: noTLS, want: "only over TLS"},
		{server: noTLS, client: implicitTLS, want: "does not use TLS"},
		{untrusted: true, want: "unknown authority"},
		{command: "GREET", reply: "554 hush", want: "the connection with SMTP status 554"},
		{command: "GREET", reply: "hush", want: "not valid in this protocol"},
		{command: "GREET", reply: "220-" + strings.Repeat("hush", replyMax), want: "closed the connection"},
		{command: "GREET", reply: "hang", want: "did not respond in time"},
		{command: "STARTTLS", reply: "454 hush", want: "STARTTLS with SMTP status 454"},
		{command: "AUTH", reply: "535 hush", want: "the user or password with SMTP status 535"},
		{command: "AUTH", reply: "535 5.7.8 bad AHUAaHVzaA== or aHVzaA==", want: `535 5.7.8: "bad [hidden] or [hidden]"`},
		{command: "RCPT", reply: "550-5.7.54 You may\r\n550 5.7.54 not \x1brelay", want: `550 5.7.54: "You may not relay"`},
		{command: "MAIL FROM:<c@example.com>", reply: "550 hush", want: "the sender c@example.com with SMTP status 550"},
		{command: "RCPT", reply: "550 hush", want: "the recipient a@example.com with SMTP status 550"},
		{command: "RCPT TO:<b", reply: "450 hush", want: "the recipient b@example.com with SMTP status 450"},
		{command: "RCPT TO:<a", reply: "550 hush", want: "but accepted others"},
		{command: "DATA", reply: "552 hush", want: "the message with SMTP status 552"},
		{command: "DATA", reply: "hang", want: "did not respond in time"},
	} {
		s := &mailServer{mode: startTLS, auth: "PLAIN"}
		if c.server == "" {
			c.client = startTLS
		} else {
			s.mode = c.server
		}
		if c.command != "" {
			s.replies = map[string]string{c.command: c.reply}
		}
		err := deliverTo(t, s, c.client, "u", !c.untrusted, example())
		if err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "hush") {
			t.Errorf("%v, want %q", err, c.want)
		}
		if partial := errors.As(err, new(partialError)); partial != (c.want == "but accepted others") || partial && s.data == "" || !s.secure && s.credentials != "" {
			t.Errorf("%s: partial %v, credentials %q", c.want, partial, s.credentials)
		}
	}
	if err := deliverTo(t, &mailServer{mode: noTLS, replies: map[string]string{"QUIT": "500 no"}}, noTLS, "", false, example()); err != nil {
		t.Errorf("a message that was accepted would be sent again: %v", err)
	}
}
