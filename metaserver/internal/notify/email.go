package notify

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math"
	"mime"
	"mime/quotedprintable"
	"net"
	"net/smtp"
	"net/textproto"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
)

// subjectMax keeps the subject within the 998 bytes of a header line, even if it is encoded.
const subjectMax = 200

// mailText returns a message in the format of RFC 5322.
func mailText(e *Email, m *message) []byte {
	var b bytes.Buffer
	for _, header := range [][2]string{
		{"From", "ashlar <" + e.From + ">"},
		{"To", strings.Join(e.To, ",\r\n ")},
		{"Subject", mime.QEncoding.Encode("utf-8", events.Shorten(m.summary(), subjectMax))},
		{"Date", m.Time.Format(time.RFC1123Z)},
		{"Message-ID", "<" + m.ID + e.From[strings.LastIndex(e.From, "@"):] + ">"},
		{"Auto-Submitted", "auto-generated"},
		{"MIME-Version", "1.0"},
		{"Content-Type", "text/plain; charset=utf-8"},
		{"Content-Transfer-Encoding", "quoted-printable"},
	} {
		b.WriteString(header[0] + ": " + header[1] + "\r\n")
	}
	b.WriteString("\r\n")
	w := quotedprintable.NewWriter(&b)
	_, _ = io.WriteString(w, m.text(math.MaxInt, plain)) // writes to memory
	_ = w.Close()
	return b.Bytes()
}

// partialError reports a message that was delivered, but not to all recipients.
type partialError struct{ error }

// limitedConn bounds what a mail server can make the metaserver read.
type limitedConn struct {
	net.Conn
	in io.Reader
}

func (c limitedConn) Read(p []byte) (int, error) { return c.in.Read(p) }

// enhancedStatus matches the status code of RFC 3463 at the start of each line of a reply.
var enhancedStatus = regexp.MustCompile(`(?m)^[45]\.\d{1,3}\.\d{1,3}\b`)

// mailDialog is one connection to a mail server.
type mailDialog struct {
	*Email
	password, ca string
}

// refusal returns the reason why a step of the dialog has failed, or nil if err is nil.
func (d mailDialog) refusal(ctx context.Context, step string, err error) error {
	if err == nil {
		return nil
	}
	var reply *textproto.Error
	if !errors.As(err, &reply) {
		return describe(ctx, err)
	}
	status := fmt.Sprintf("the mail server refused %s with SMTP status %d", step, reply.Code)
	if reply.Code < 400 {
		return errors.New(status)
	}
	status = strings.TrimSpace(status + " " + enhancedStatus.FindString(reply.Msg))
	return errors.New(status + quoteReason(enhancedStatus.ReplaceAllString(reply.Msg, ""), mailSecrets(d.User, d.password)))
}

// sendMail delivers a message to a mail server.
func sendMail(ctx context.Context, e *Email, password, ca string, m *message) error {
	d := mailDialog{e, password, ca}
	tcp, err := network.Dial(ctx, &net.Dialer{}, e.Server)
	if err != nil {
		return describe(ctx, err)
	}
	defer tcp.Close() //nolint:errcheck // the outcome is known by then
	defer context.AfterFunc(ctx, func() { _ = tcp.Close() })()
	c, err := d.greet(ctx, limitedConn{tcp, io.LimitReader(tcp, replyMax)})
	if err != nil {
		return err
	}
	if e.User != "" {
		if err := d.authenticate(ctx, c); err != nil {
			return err
		}
	}
	if err := d.refusal(ctx, "the sender "+e.From, c.Mail(e.From)); err != nil {
		return err
	}
	var refused []error
	for _, to := range e.To {
		var reply *textproto.Error
		switch err := c.Rcpt(to); {
		case errors.As(err, &reply) && reply.Code >= 500: // a closed mailbox must not silence the others
			refused = append(refused, d.refusal(ctx, "the recipient "+to, err))
		case err != nil:
			return d.refusal(ctx, "the recipient "+to, err)
		}
	}
	if len(refused) == len(e.To) {
		return refused[0]
	}
	w, err := c.Data()
	if err == nil {
		_, err = w.Write(mailText(e, m))
		err = cmp.Or(err, w.Close())
	}
	if err != nil {
		return d.refusal(ctx, "the message", err)
	}
	_ = tcp.SetDeadline(time.Now().Add(time.Second))
	_ = c.Quit() // the message is delivered
	if len(refused) > 0 {
		return partialError{fmt.Errorf("%w, but accepted others", refused[0])}
	}
	return nil
}

// greet begins the dialog, and secures the connection. It never falls back to plaintext.
func (d mailDialog) greet(ctx context.Context, conn net.Conn) (*smtp.Client, error) {
	host, _, _ := net.SplitHostPort(d.Server)
	if d.TLS == implicitTLS {
		conn = tls.Client(conn, tlsConfig(host, d.ca))
	}
	c, err := smtp.NewClient(conn, host)
	if err != nil {
		return nil, d.refusal(ctx, "the connection", err)
	}
	// Many servers reject "localhost" and names that do not resolve, but all accept an address (RFC 5321, 4.1.3).
	self, _, _ := net.SplitHostPort(conn.LocalAddr().String())
	if strings.Contains(self, ":") {
		self = "IPv6:" + self
	}
	if err := c.Hello("[" + self + "]"); err != nil || d.TLS != startTLS {
		return c, d.refusal(ctx, "the greeting", err)
	}
	if offered, _ := c.Extension("STARTTLS"); !offered {
		return nil, errors.New("the mail server does not offer STARTTLS: use another port or, for a relay in a trusted network, --smtp-tls none")
	}
	return c, d.refusal(ctx, "STARTTLS", c.StartTLS(tlsConfig(host, d.ca)))
}

// authenticate signs in with PLAIN or, for servers such as Exchange, with LOGIN.
func (d mailDialog) authenticate(ctx context.Context, c *smtp.Client) error {
	host, _, _ := net.SplitHostPort(d.Server)
	_, list := c.Extension("AUTH")
	_, secure := c.TLSConnectionState()
	var auth smtp.Auth
	switch offered := strings.Fields(strings.ToUpper(list)); {
	case !secure:
		return errors.New("the password is sent only over TLS")
	case slices.Contains(offered, "PLAIN"):
		auth = smtp.PlainAuth("", d.User, d.password, host)
	case slices.Contains(offered, "LOGIN"):
		auth = &loginAuth{answers: []string{d.User, d.password}}
	default:
		return errors.New("the mail server offers neither AUTH PLAIN nor AUTH LOGIN: use its submission port, or add the channel without a user")
	}
	return d.refusal(ctx, "the user or password", c.Auth(auth))
}

// loginAuth is the mechanism LOGIN, in which the server asks for the user and then for the password.
type loginAuth struct{ answers []string }

func (*loginAuth) Start(*smtp.ServerInfo) (string, []byte, error) { return "LOGIN", nil, nil }

func (a *loginAuth) Next(_ []byte, more bool) (answer []byte, err error) {
	if !more {
		return nil, nil
	}
	if len(a.answers) == 0 {
		return nil, errors.New("too many challenges")
	}
	answer = []byte(a.answers[0])
	a.answers = a.answers[1:]
	return answer, nil
}
