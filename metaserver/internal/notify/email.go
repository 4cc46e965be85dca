package notify

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/textproto"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/wneessen/go-mail"
	"github.com/wneessen/go-mail/smtp"

	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
)

// subjectMax bounds the subject, in bytes.
const subjectMax = 200

// newMail returns the email for a message.
func newMail(e *Email, m *message) (*mail.Msg, error) {
	msg := mail.NewMsg(mail.WithNoDefaultUserAgent())
	msg.Subject(events.Shorten(m.summary(), subjectMax))
	msg.SetDateWithValue(m.Time)
	msg.SetMessageIDWithValue(m.ID + e.From[strings.LastIndex(e.From, "@"):])
	msg.SetGenHeader("Auto-Submitted", "auto-generated")
	msg.SetBodyString(mail.TypeTextPlain, m.text(math.MaxInt, plain))
	return msg, errors.Join(msg.FromFormat("ashlar", e.From), msg.To(e.To...))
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

// sendMail delivers a message to a mail server. It does not use mail.Client, which sends nothing if one recipient is refused,
// and whose errors do not give access to the server's reply.
func sendMail(ctx context.Context, e *Email, password, ca string, m *message) error {
	msg, err := newMail(e, m)
	if err != nil {
		return err
	}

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

	if err := d.refusal(ctx, "the sender "+e.From, c.Mail("<"+e.From+">")); err != nil {
		return err
	}
	var refused []error
	for _, to := range e.To {
		var reply *textproto.Error
		switch err := c.Rcpt("<" + to + ">"); {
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
		_, err = msg.WriteTo(w)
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
	case !secure: // the library makes an exception for localhost
		return errors.New("the password is sent only over TLS")
	case slices.Contains(offered, "PLAIN"):
		auth = smtp.PlainAuth("", d.User, d.password, host, false)
	case slices.Contains(offered, "LOGIN"):
		auth = smtp.LoginAuth(d.User, d.password, host, false)
	default:
		return errors.New("the mail server offers neither AUTH PLAIN nor AUTH LOGIN: use its submission port, or add the channel without a user")
	}
	return d.refusal(ctx, "the user or password", c.Auth(auth))
}
