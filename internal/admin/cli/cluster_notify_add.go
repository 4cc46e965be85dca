package cli

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// The flags that apply to only one kind of channel.
var (
	webhookFlags = []string{"webhook", "webhook-file", "authorization-file", "heartbeat"}
	emailFlags   = []string{"email", "smtp", "smtp-tls", "smtp-user", "smtp-password-file", "from"}
)

// channelFlags are the flags of "cluster notify add".
type channelFlags struct {
	severity, caFile                                   string
	webhook, webhookFile, authorizationFile, heartbeat string
	email, smtp, smtpTLS, smtpUser, passwordFile, from string
}

func notifyAdd() *cobra.Command {
	o := &channelFlags{}
	var c *cobra.Command
	c = newCommand("add [CHANNEL]", "Add a webhook or email address that is notified when an incident starts and ends", cobra.MaximumNArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			if err := o.check(c); err != nil {
				return err
			}
			q, err := o.request(ctx, firstArg(args))
			if err != nil {
				return err
			}
			r, err := inv.Admin.AddChannel(ctx, q)
			if err != nil {
				return err
			}
			out := newChannelOut(r)
			return inv.Print(out, func(w io.Writer) {
				writeRow(w, fmt.Sprintf("Channel %s sends %s to %s.", out.Name, out.sends(), out.Destination))
				writeRow(w, "Check it with: ashlar cluster notify test "+out.Name)
			})
		})
	c.Long = c.Short + `.

The channel's name is webhook, email or heartbeat by default. The URL, the
authorization header and the password are stored encrypted, and never shown.
Other users of this machine can see a command's arguments, so use
--webhook-file for a URL that contains a token.

If no metaserver survives, nothing is sent. To learn of that, add a channel with
--heartbeat to a service that raises an alarm when the heartbeats stop (a dead
man's switch). Such a channel gets no alarms.`
	c.Example = `  ashlar cluster notify add chat --webhook-file url.txt
  ashlar cluster notify add pager --webhook https://pager.example.com/ashlar \
      --authorization-file token.txt --severity critical
  ashlar cluster notify add --email ops@example.com --smtp mail.example.com:587 \
      --smtp-user ashlar --smtp-password-file -
  ashlar cluster notify add --webhook-file ping-url.txt --heartbeat 1m`
	f := c.Flags()
	f.StringVar(&o.webhook, "webhook", "", "send JSON to this http or https `URL`; works with Slack, Mattermost, Discord and Teams")
	f.StringVar(&o.webhookFile, "webhook-file", "", "read the URL from `FILE`, or - for stdin")
	f.StringVar(&o.authorizationFile, "authorization-file", "", "read the Authorization header, such as \"Bearer TOKEN\", from `FILE`, or - for stdin")
	f.StringVar(&o.heartbeat, "heartbeat", "", "send a heartbeat instead of alarms, at this `INTERVAL` from 10s to 24h")
	f.Var(ListFlag(&o.email), "email", "send email to `ADDRESS[,...]`")
	f.StringVar(&o.smtp, "smtp", "", "`HOST:PORT` of the mail server")
	f.StringVar(&o.smtpTLS, "smtp-tls", "", "TLS `MODE`: starttls, implicit or none (default implicit for port 465, otherwise starttls)")
	f.StringVar(&o.smtpUser, "smtp-user", "", "sign in at the mail server as `USER`, which requires TLS")
	f.StringVar(&o.passwordFile, "smtp-password-file", "", "read the user's password from `FILE`, or - for stdin")
	f.StringVar(&o.from, "from", "", "sender's `ADDRESS` (default the first recipient)")
	f.StringVar(&o.severity, "severity", "", "lowest `SEVERITY` to send: warning (the default) or critical")
	f.StringVar(&o.caFile, "ca-file", "", "verify the receiver with the certificate authorities in `FILE`, instead of the system's")
	return c
}

// check rejects flags that are empty or do not go together.
func (o *channelFlags) check(c *cobra.Command) error {
	var given [2]string
	stdin := 0
	for i, names := range [][]string{webhookFlags, emailFlags, {"ca-file", "severity"}} {
		for _, name := range names {
			f := c.Flag(name)
			if f.Changed && f.Value.String() == "" {
				return fmt.Errorf("--%s is empty: specify a value or omit the flag", name)
			}
			if f.Changed && i < len(given) {
				given[i] = cmp.Or(given[i], name)
			}
			if strings.HasSuffix(name, "-file") && f.Value.String() == "-" {
				stdin++
			}
		}
	}
	switch {
	case given[0] != "" && given[1] != "":
		return fmt.Errorf("--%s is for a webhook and --%s for email: add one channel for each", given[0], given[1])
	case o.webhook == "" && o.webhookFile == "" && o.email == "":
		return errors.New("specify --webhook URL, --webhook-file FILE, or --email ADDRESS with --smtp HOST:PORT")
	case o.webhook != "" && o.webhookFile != "":
		return errors.New("--webhook and --webhook-file both give the URL: specify only one")
	case o.email != "" && o.smtp == "":
		return errors.New("--email needs a mail server: specify --smtp HOST:PORT, such as mail.example.com:587")
	case (o.smtpUser == "") != (o.passwordFile == ""):
		return errors.New("authentication needs both --smtp-user and --smtp-password-file")
	case stdin > 1:
		return errors.New("only one value can come from stdin: put the others into files")
	}
	return nil
}

// request reads the files, and returns the request.
func (o *channelFlags) request(ctx context.Context, name string) (q *metav1.AddChannelRequest, err error) {
	q = &metav1.AddChannelRequest{Name: name, Severity: o.severity}
	if strings.Contains(name, "://") || strings.Contains(name, "@") {
		return nil, errors.New("the argument is the channel's name, such as ops: specify the destination with --webhook or --email")
	}
	if q.CaPem, err = readCertificates("--ca-file", o.caFile); err != nil {
		return nil, err
	}
	if o.email != "" {
		q.Email = &metav1.EmailSettings{To: splitList(o.email), From: o.from, Smtp: o.smtp, Tls: o.smtpTLS, User: o.smtpUser}
		q.Email.PasswordSecret, err = readSecret(ctx, "--smtp-password-file", o.passwordFile)
		return q, err
	}
	q.Webhook = &metav1.WebhookSettings{}
	if o.heartbeat != "" {
		d, err := parseDurationFlag("heartbeat", o.heartbeat)
		if err != nil {
			return nil, err
		}
		q.Webhook.HeartbeatSeconds = uint32(min(d/time.Second, math.MaxUint32))
	}
	url, err := readSecret(ctx, "--webhook-file", o.webhookFile)
	if err != nil {
		return nil, err
	}
	q.Webhook.UrlSecret = cmp.Or(url, o.webhook)
	q.Webhook.AuthorizationSecret, err = readSecret(ctx, "--authorization-file", o.authorizationFile)
	return q, err
}

// readCertificates returns the certificates in a PEM or DER file as PEM, or "" if name is empty. Nothing else in the
// file leaves this machine.
func readCertificates(flag, name string) (string, error) {
	if name == "" {
		return "", nil
	}
	content, err := readInput(name, os.Stdin, format.SmallFileMax)
	if err != nil {
		return "", fmt.Errorf("%s: %w", flag, err)
	}
	if _, err := x509.ParseCertificate(content); err == nil {
		return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: content})), nil
	}
	text, err := format.DecodeText(content)
	if err != nil {
		return "", fmt.Errorf("%s: %s %w", flag, name, err)
	}
	// Text that was copied from a page or another file may be indented, or have other line endings.
	lines := strings.FieldsFunc(text, func(r rune) bool { return r == '\r' || r == '\n' })
	for i, line := range lines {
		lines[i] = strings.TrimSpace(line)
	}
	var out []byte
	count := 0
	for block, rest := pem.Decode([]byte(strings.Join(lines, "\n"))); block != nil; block, rest = pem.Decode(rest) {
		if _, err := x509.ParseCertificate(block.Bytes); err == nil && block.Type == "CERTIFICATE" {
			out = append(out, pem.EncodeToMemory(block)...)
			count++
		}
	}
	switch {
	case count < strings.Count(text, "BEGIN CERTIFICATE"):
		return "", fmt.Errorf("%s: a certificate in %s is damaged: copy the file again", flag, name)
	case count == 0:
		return "", fmt.Errorf("%s: %s has no certificate: expected PEM (-----BEGIN CERTIFICATE-----) or DER", flag, name)
	}
	return string(out), nil
}
