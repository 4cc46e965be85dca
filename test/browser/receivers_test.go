//go:build e2e

package browser

import (
	"bufio"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"mime/quotedprintable"
	"net"
	"net/http"
	"net/http/httptest"
	"net/mail"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

// The addresses of the stand-ins. Their paths end with the secret.
const (
	slowHost    = "slow.invalid"
	slackHost   = "hooks.slack.com"
	discordHost = "discord.com"
	teamsHost   = "default1.environment.api.powerplatform.com"
	hookSecret  = "s3cret-of-the-hook"

	mailUser, mailPassword = "alerts", "s3cret-of-the-mailbox"
)

// receivers are stand-ins for a mail server and the chat services, on loopback. They refuse what the real ones refuse.
type receivers struct {
	// authority is their certificate as PEM. proxy is the URL of an HTTP proxy that forwards nothing, and plays each host itself.
	authority, proxy, smtp string
	config                 *tls.Config

	mu sync.Mutex
	// texts has what people would read, by host or by recipient.
	texts map[string][]string
}

func startReceivers(t *testing.T) *receivers {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	e2e.Must(t, err)
	template := &x509.Certificate{
		NotAfter: time.Now().Add(time.Hour), IsCA: true, BasicConstraintsValid: true,
		DNSNames: []string{slowHost, slackHost, discordHost, teamsHost}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	e2e.Must(t, err)
	r := &receivers{
		authority: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})), texts: map[string][]string{},
		config: &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}},
	}
	proxy := httptest.NewServer(http.HandlerFunc(r.tunnel))
	t.Cleanup(proxy.Close)
	r.proxy = proxy.URL

	l, err := net.Listen("tcp", "127.0.0.1:0")
	e2e.Must(t, err)
	r.smtp = l.Addr().String()
	var wg sync.WaitGroup
	t.Cleanup(func() { l.Close(); wg.Wait() })
	wg.Go(func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			wg.Go(func() { r.serveMail(conn) })
		}
	})
	return r
}

func (r *receivers) deliver(to, text string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.texts[to] = append(r.texts[to], text)
}

// has reports whether one message has all the parts.
func (r *receivers) has(to string, parts ...string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.ContainsFunc(r.texts[to], func(text string) bool {
		return !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(text, part) })
	})
}

// tunnel serves the one request that follows a CONNECT.
func (r *receivers) tunnel(w http.ResponseWriter, connect *http.Request) {
	if connect.Method != http.MethodConnect {
		http.Error(w, "only HTTPS", http.StatusMethodNotAllowed)
		return
	}
	plain, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}
	fmt.Fprint(plain, "HTTP/1.1 200 OK\r\n\r\n")
	conn := tls.Server(plain, r.config)
	defer conn.Close()
	q, err := http.ReadRequest(bufio.NewReader(conn))
	if err != nil {
		return
	}
	body, _ := io.ReadAll(q.Body) // a part is no valid JSON
	status, reply, text := respond(q, body)
	if text != "" {
		r.deliver(q.Host, text)
	}
	response := http.Response{StatusCode: status, ProtoMajor: 1, ProtoMinor: 1, Body: io.NopCloser(strings.NewReader(reply)), ContentLength: int64(len(reply))}
	_ = response.Write(conn) // the sender reports a lost response
}

// respond returns the response of a service, and the text that it shows.
func respond(q *http.Request, body []byte) (status int, reply, text string) {
	if q.Method != http.MethodPost || q.Header.Get("Content-Type") != "application/json" {
		return http.StatusBadRequest, "expected JSON", ""
	}
	known := strings.HasSuffix(q.URL.Path, hookSecret) || q.URL.Query().Get("sig") == hookSecret
	switch q.Host {
	case slackHost:
		return slack(known, body)
	case discordHost:
		return discord(known, q.URL.Query().Get("wait") == "true", body)
	case teamsHost:
		return teams(known, body)
	}
	time.Sleep(20 * time.Second) // longer than any other call may take
	return http.StatusOK, "", string(body)
}

// slack reads <…> as a mention or a link, so that part is not shown as written.
func slack(known bool, body []byte) (status int, reply, text string) {
	var m struct{ Text string }
	switch {
	case !known:
		return http.StatusNotFound, "no_service", ""
	case json.Unmarshal(body, &m) != nil:
		return http.StatusBadRequest, "invalid_payload", ""
	case m.Text == "":
		return http.StatusBadRequest, "no_text", ""
	}
	text = regexp.MustCompile(`<[^>]*>`).ReplaceAllString(m.Text, "")
	return http.StatusOK, "ok", strings.NewReplacer("&lt;", "<", "&gt;", ">", "&amp;", "&").Replace(text)
}

// discord reads Markdown, so a mark without a backslash is not shown.
func discord(known, wait bool, body []byte) (status int, reply, text string) {
	var m struct{ Content string }
	switch {
	case !known:
		return http.StatusUnauthorized, `{"message": "Invalid Webhook Token", "code": 50027}`, ""
	case json.Unmarshal(body, &m) != nil || utf8.RuneCountInString(m.Content) > 2000:
		return http.StatusBadRequest, `{"message": "Invalid Form Body", "code": 50035}`, ""
	case m.Content == "":
		return http.StatusBadRequest, `{"message": "Cannot send an empty message", "code": 50006}`, ""
	}
	text = regexp.MustCompile("\\\\(.)|[*_~`]").ReplaceAllString(m.Content, "$1")
	if wait {
		return http.StatusOK, `{"id": "1"}`, text
	}
	return http.StatusNoContent, "", text
}

// teams accepts any JSON, as the trigger of a workflow does. It then shows only Adaptive Cards of up to 28 KB.
func teams(known bool, body []byte) (status int, reply, text string) {
	var m struct {
		Type        string
		Attachments []struct {
			ContentType string
			Content     struct {
				Type, Version string
				Body          []struct{ Inlines []struct{ Text string } }
			}
		}
	}
	switch {
	case !known:
		return http.StatusUnauthorized, `{"error": {"code": "AuthorizationFailed", "message": "The authentication credentials are not valid."}}`, ""
	case json.Unmarshal(body, &m) != nil:
		return http.StatusBadRequest, `{"error": {"code": "InvalidRequestContent"}}`, ""
	}
	for _, a := range m.Attachments {
		isCard := a.ContentType == "application/vnd.microsoft.card.adaptive" && a.Content.Type == "AdaptiveCard" && a.Content.Version != ""
		for _, block := range a.Content.Body {
			for _, run := range block.Inlines {
				if m.Type == "message" && isCard && len(body) <= 28_000 {
					text += run.Text + "\n"
				}
			}
		}
	}
	return http.StatusAccepted, "", text
}

// mailSession is a connection to a submission server (RFC 6409), which insists on TLS, a password and the order of commands.
type mailSession struct {
	*receivers
	conn                      net.Conn
	in                        *bufio.Reader
	greeted, secure, signedIn bool
	from                      string
	to                        []string
}

var (
	mailGreeting = regexp.MustCompile(`^EHLO (\[[\d.]+\]|[\w-]+(\.[\w-]+)+)$`)
	mailSender   = regexp.MustCompile(`^MAIL FROM:<([^<> ]+@[^<> ]+)>$`)
	mailReceiver = regexp.MustCompile(`^RCPT TO:<([^<> ]+@[^<> ]+)>$`)
)

func (r *receivers) serveMail(conn net.Conn) {
	defer conn.Close()
	s := &mailSession{receivers: r, conn: conn, in: bufio.NewReader(conn)}
	for reply := "220 mail.example.com ESMTP"; ; {
		if reply != "" {
			fmt.Fprint(s.conn, reply+"\r\n")
		}
		line, err := s.readLine()
		if err != nil || strings.HasPrefix(reply, "221") {
			return
		}
		reply = s.handle(line)
	}
}

// readLine refuses a line that is too long, is not ASCII, or does not end with CRLF.
func (s *mailSession) readLine() (string, error) {
	raw, err := s.in.ReadString('\n')
	line, complete := strings.CutSuffix(raw, "\r\n")
	if err == nil && (!complete || len(raw) > 1000 || strings.ContainsFunc(line, func(c rune) bool { return c > '~' || c == '\r' })) {
		err = errors.New("the line is malformed")
	}
	return line, err
}

// handle returns the reply to a command, unless it has sent that itself.
func (s *mailSession) handle(line string) string {
	credentials, isAuth := strings.CutPrefix(line, "AUTH PLAIN ")
	switch {
	case line == "QUIT":
		return "221 2.0.0 Bye"
	case mailGreeting.MatchString(line):
		s.greeted = true
		if s.secure {
			return "250-mail.example.com\r\n250 AUTH PLAIN"
		}
		return "250-mail.example.com\r\n250 STARTTLS"
	case !s.greeted:
		return "503 5.5.1 Send EHLO with a full name first"
	case line == "STARTTLS" && !s.secure:
		fmt.Fprint(s.conn, "220 2.0.0 Ready to start TLS\r\n")
		conn := tls.Server(s.conn, s.config)
		*s = mailSession{receivers: s.receivers, conn: conn, in: bufio.NewReader(conn), secure: true}
		return ""
	case !s.secure:
		return "530 5.7.0 Must issue a STARTTLS command first"
	case isAuth && credentials == base64.StdEncoding.EncodeToString([]byte("\x00"+mailUser+"\x00"+mailPassword)):
		s.signedIn = true
		return "235 2.7.0 Authentication successful"
	case isAuth:
		return "535 5.7.8 Authentication credentials invalid"
	case !s.signedIn:
		return "530 5.7.0 Authentication required"
	case mailSender.MatchString(line) && s.from == "":
		s.from = mailSender.FindStringSubmatch(line)[1]
	case mailReceiver.MatchString(line) && s.from != "":
		s.to = append(s.to, mailReceiver.FindStringSubmatch(line)[1])
	case line == "DATA" && len(s.to) > 0:
		fmt.Fprint(s.conn, "354 End data with <CR><LF>.<CR><LF>\r\n")
		if err := s.readMessage(); err != nil {
			return "550 5.6.0 " + err.Error()
		}
	default:
		return "503 5.5.1 Bad command, or bad sequence of commands"
	}
	return "250 2.0.0 Ok"
}

// readMessage delivers a message that has the headers on which large providers insist.
func (s *mailSession) readMessage() error {
	var raw strings.Builder
	for {
		line, err := s.readLine()
		if err != nil {
			return err
		}
		if line == "." {
			break
		}
		raw.WriteString(strings.TrimPrefix(line, ".") + "\r\n")
	}
	m, err := mail.ReadMessage(strings.NewReader(raw.String()))
	if err != nil {
		return err
	}
	_, dateErr := m.Header.Date()
	from, fromErr := mail.ParseAddress(m.Header.Get("From"))
	_, idErr := mail.ParseAddress(m.Header.Get("Message-ID"))
	text, textErr := io.ReadAll(quotedprintable.NewReader(m.Body))
	if err := errors.Join(dateErr, fromErr, idErr, textErr); err != nil {
		return err
	}
	if from.Address != s.from || m.Header.Get("Subject") == "" || m.Header.Get("Content-Transfer-Encoding") != "quoted-printable" {
		return errors.New("the sender, the subject or the encoding is wrong")
	}
	for _, to := range s.to {
		s.deliver(to, string(text))
	}
	return nil
}
