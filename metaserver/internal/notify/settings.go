package notify

import (
	"cmp"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/mail"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/metaserver/internal/seal"
)

// Limits of a channel's settings. The sizes are in bytes.
const (
	secretMax     = 4000
	addressMax    = 254
	recipientsMax = 20
	caMax         = 32 << 10

	heartbeatMin, heartbeatMax = 10 * time.Second, 24 * time.Hour
)

// The ways to secure the connection to a mail server.
const (
	startTLS    = "starttls"
	implicitTLS = "implicit"
	noTLS       = "none"
)

// Settings describe a channel; metav1.AddChannelRequest explains the fields.
type Settings struct {
	Name     string          `json:"name"`
	Severity events.Severity `json:"severity,omitempty"`
	CA       string          `json:"ca,omitempty"`
	Webhook  *Webhook        `json:"webhook,omitempty"`
	Email    *Email          `json:"email,omitempty"`
	Secrets  Secrets         `json:"-"`
}

// Webhook holds the settings of a webhook that are not secret.
type Webhook struct {
	// Origin is the scheme, host and port of the URL. It is derived from the URL.
	Origin    string        `json:"origin"`
	Heartbeat time.Duration `json:"heartbeat,omitempty"`
}

// Email holds the settings of an email channel that are not secret.
type Email struct {
	To     []string `json:"to"`
	From   string   `json:"from"`
	Server string   `json:"server"`
	TLS    string   `json:"tls"`
	User   string   `json:"user,omitempty"`
}

// Secrets are stored sealed.
type Secrets struct {
	URL           string `json:"url,omitempty"`
	Authorization string `json:"authorization,omitempty"`
	Password      string `json:"password,omitempty"`
}

// record is a stored channel. It is never modified.
type record struct {
	Settings
	ID      string    `json:"id"`
	Created time.Time `json:"created"`
	// Sealed holds the Secrets, if there are any.
	Sealed []byte `json:"sealed,omitempty"`

	damaged bool
}

// damagedRecord stands for a record that cannot be read, so that it can be listed and removed.
func damagedRecord(id string) *record {
	return &record{Settings: Settings{Name: "damaged-" + id, Webhook: &Webhook{Origin: "unknown destination"}}, ID: id, damaged: true}
}

// place binds the secrets to the channel and its destination.
func (r *record) place() string { return "channel\x00" + r.ID + "\x00" + r.destination() }

// seal moves the secrets into Sealed.
func (r *record) seal(sealer *seal.Sealer) error {
	if r.Secrets == (Secrets{}) {
		return nil
	}
	if sealer == nil {
		return apierr.New(apierr.Precondition, "the metaserver has no key to encrypt the channel's URL or password: create a file with "+
			"\"(umask 077; openssl rand -hex 32 > FILE)\", set seal-key-file to a copy of it on each metaserver, and restart them")
	}
	text, err := json.Marshal(r.Secrets) //nolint:gosec // it is sealed below
	r.Sealed = sealer.Seal(string(text), r.place())
	r.Secrets = Secrets{}
	return err
}

// unseal returns the secrets.
func (r *record) unseal(sealer *seal.Sealer) (s Secrets, err error) {
	if r.damaged {
		return s, errors.New("its record in etcd is damaged: remove the channel and add it again")
	}
	if r.Sealed == nil {
		return s, nil
	}
	if sealer == nil {
		return s, errors.New("the active metaserver has no seal key: give every metaserver the same seal-key-file")
	}
	text, err := sealer.Open(r.Sealed, r.place())
	if errors.Is(err, seal.ErrKey) {
		return s, fmt.Errorf("%w or, if the key is lost, remove the channel and add it again", err)
	}
	if err != nil {
		return s, err
	}
	return s, json.Unmarshal([]byte(text), &s)
}

func (s *Settings) heartbeat() time.Duration { return cmp.Or(s.Webhook, &Webhook{}).Heartbeat }

func (s *Settings) kind() string {
	switch {
	case s.Email != nil:
		return "email"
	case s.heartbeat() != 0:
		return "heartbeat"
	}
	return "webhook"
}

// NameOrDefault returns the name that the channel gets.
func (s *Settings) NameOrDefault() string { return cmp.Or(s.Name, s.kind()) }

func (s *Settings) destination() string {
	if s.Email != nil {
		return strings.Join(s.Email.To, ", ") + " via " + s.Email.Server
	}
	return cmp.Or(s.Webhook, &Webhook{}).Origin
}

func invalid(format string, args ...any) error { return apierr.New(apierr.Invalid, format, args...) }

// complete validates the settings, and fills in the defaults. Its errors never quote a secret.
func (s *Settings) complete() (err error) {
	s.Name = s.NameOrDefault()
	switch {
	case (s.Webhook == nil) == (s.Email == nil):
		return invalid("a channel needs either a webhook or an email address")
	case strings.Contains(s.Name, "://"):
		return invalid("the channel name is a URL: choose a name such as ops, and specify the URL as the webhook")
	case s.heartbeat() != 0 && s.Severity != "":
		return invalid("a heartbeat channel gets no alarms: omit the severity")
	case s.heartbeat() == 0:
		s.Severity = cmp.Or(s.Severity, events.Warning)
		if s.Severity != events.Warning && s.Severity != events.Critical {
			return invalid("%.40q is not a severity of alarms: use warning or critical", s.Severity)
		}
	}
	if s.CA, err = certificatesOf(s.CA); err != nil {
		return err
	}
	if s.Email != nil {
		s.Email = new(*s.Email)
		return cmp.Or(names.Channel(s.Name), s.Email.complete(s.Secrets, s.CA))
	}
	s.Webhook = new(*s.Webhook)
	return cmp.Or(names.Channel(s.Name), s.Webhook.complete(s.Secrets, s.CA))
}

// certificatesOf validates the certificates in PEM text, and returns them without anything else.
func certificatesOf(text string) (string, error) {
	if len(text) > caMax {
		return "", invalid("the CA certificates have more than %d KiB: specify only the one that signed the receiver's certificate", caMax>>10)
	}
	if strings.Contains(text, "PRIVATE KEY") { // also a malformed one: the audit log keeps both ends of the text
		return "", invalid("the CA file contains a private key: specify only certificates")
	}
	var out []byte
	count := 0
	for block, rest := pem.Decode([]byte(text)); block != nil; block, rest = pem.Decode(rest) {
		if _, err := x509.ParseCertificate(block.Bytes); err == nil && block.Type == "CERTIFICATE" {
			out = append(out, pem.EncodeToMemory(&pem.Block{Type: block.Type, Bytes: block.Bytes})...)
			count++
		}
	}
	switch {
	case count < strings.Count(text, "BEGIN CERTIFICATE"):
		return "", invalid("a certificate in the CA file is damaged: copy the file again")
	case count == 0 && text != "":
		return "", invalid("the CA file has no certificate in PEM format (-----BEGIN CERTIFICATE-----)")
	}
	return string(out), nil
}

// headerSafe reports whether text has only printable ASCII characters.
func headerSafe(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r < ' ' || r > '~' })
}

func (w *Webhook) complete(s Secrets, ca string) error {
	u, err := url.Parse(s.URL)
	isHTTP := err == nil && (u.Scheme == "http" || u.Scheme == "https")
	if !isHTTP || u.Hostname() == "" || strings.Contains(s.URL, " ") {
		return invalid("the webhook is not a valid URL: expected https://HOST/PATH or http://HOST/PATH, without spaces")
	}
	address := net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), "80"))
	switch credentials := s.Authorization != "" || u.User != nil; {
	case len(s.URL) > secretMax || len(s.Authorization) > secretMax:
		return invalid("the URL and the authorization header must each have at most %d bytes", secretMax)
	case names.Address(address) != nil:
		return invalid("the webhook's host or port is invalid: expected a host name or IP address, and a port from 1 to 65535")
	case !headerSafe(s.Authorization):
		return invalid("the authorization header must have only printable ASCII characters, such as: Bearer TOKEN")
	case strings.HasPrefix(strings.ToLower(s.Authorization), "authorization:"):
		return invalid("the authorization header begins with its name: specify only its value, such as: Bearer TOKEN")
	case s.Authorization != "" && u.User != nil:
		return invalid("the webhook has both a user in its URL and an authorization header: specify only one")
	case u.Scheme == "http" && credentials && !names.Loopback(address):
		return invalid("credentials would be sent unencrypted: use an https URL")
	case u.Scheme == "http" && ca != "":
		return invalid("a CA has no effect without TLS: use an https URL")
	case w.Heartbeat != 0 && (w.Heartbeat < heartbeatMin || w.Heartbeat > heartbeatMax):
		return invalid("the heartbeat interval must be between 10s and 24h")
	}
	w.Origin = u.Scheme + "://" + u.Host
	return nil
}

func (e *Email) complete(s Secrets, ca string) error {
	if len(e.To) == 0 || len(e.To) > recipientsMax {
		return invalid("an email channel needs 1 to %d recipients", recipientsMax)
	}
	e.From = cmp.Or(e.From, e.To[0])
	e.To = slices.Compact(slices.Sorted(slices.Values(e.To)))
	for _, address := range append([]string{e.From}, e.To...) {
		if a, err := mail.ParseAddress(address); err != nil || a.Address != address || !headerSafe(address) || len(address) > addressMax {
			return invalid("%.80q is not an email address: expected NAME@DOMAIN in ASCII, without a display name", address)
		}
	}
	if strings.Contains(e.Server, "@") || strings.Contains(e.Server, "/") || names.Address(e.Server) != nil { // a URL may have a password
		return invalid("the mail server must be HOST:PORT, such as smtp.example.com:587")
	}
	if strings.HasSuffix(e.Server, ":465") {
		e.TLS = cmp.Or(e.TLS, implicitTLS)
	}
	e.TLS = cmp.Or(e.TLS, startTLS)
	switch {
	case e.TLS != startTLS && e.TLS != implicitTLS && e.TLS != noTLS:
		return invalid("%.40q is not a TLS mode: use starttls, implicit or none", e.TLS)
	case (e.User == "") != (s.Password == ""):
		return invalid("authentication at the mail server needs both a user and a password")
	case e.TLS == noTLS && e.User != "":
		return invalid("the password would be sent unencrypted: use the TLS mode starttls or implicit")
	case e.TLS == noTLS && ca != "":
		return invalid("a CA has no effect without TLS: use the TLS mode starttls or implicit")
	case len(e.User) > addressMax || len(s.Password) > secretMax || strings.Contains(s.Password, "\x00"):
		return invalid("the user must have at most %d bytes, and the password at most %d, without NUL bytes", addressMax, secretMax)
	}
	return names.Printable("the user", e.User)
}
