package etcdclient

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"math/big"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/configs"
)

// authority signs certificates for a test.
type authority struct {
	t    *testing.T
	dir  string
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
	file string
}

func newAuthority(t *testing.T, name string) *authority {
	t.Helper()
	a := &authority{t: t, dir: t.TempDir()}
	a.key = must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))(t)
	c := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	der := must(x509.CreateCertificate(rand.Reader, c, c, a.key.Public(), a.key))(t)
	a.cert = must(x509.ParseCertificate(der))(t)
	a.file = a.write("ca.pem", "CERTIFICATE", der)
	return a
}

func (a *authority) write(name, kind string, der []byte) string {
	a.t.Helper()
	path := filepath.Join(a.dir, name)
	if err := os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600); err != nil {
		a.t.Fatal(err)
	}
	return path
}

// sign writes a certificate for 127.0.0.1 that ends after a time, and its key.
func (a *authority) sign(name string, life time.Duration) (cert, key string) {
	a.t.Helper()
	private := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))(a.t)
	c := &x509.Certificate{
		SerialNumber: big.NewInt(2), Subject: pkix.Name{CommonName: name}, NotBefore: time.Now().Add(-2 * time.Hour), NotAfter: time.Now().Add(life),
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	der := must(x509.CreateCertificate(rand.Reader, c, a.cert, private.Public(), a.key))(a.t)
	return a.write(name+".pem", "CERTIFICATE", der), a.write(name+".key", "PRIVATE KEY", must(x509.MarshalPKCS8PrivateKey(private))(a.t))
}

func must[T any](v T, err error) func(testing.TB) T {
	return func(t testing.TB) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

func text(t *testing.T, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "text")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// startEtcd starts an etcd with TLS that wants certificates. It needs its own listener, and therefore real time.
func startEtcd(t *testing.T, ca *authority) (address string) {
	t.Helper()
	cfg := embed.NewConfig()
	cfg.Dir = t.TempDir()
	cfg.LogLevel = "fatal"
	cfg.UnsafeNoFsync = true
	cfg.ListenClientUrls = []url.URL{{Scheme: "https", Host: "127.0.0.1:0"}}
	cfg.ListenPeerUrls = nil
	cfg.TickMs = 20
	cfg.ElectionMs = 200
	cfg.ClientTLSInfo.CertFile, cfg.ClientTLSInfo.KeyFile = ca.sign("etcd", time.Hour)
	cfg.ClientTLSInfo.TrustedCAFile = ca.file
	cfg.ClientTLSInfo.ClientCertAuth = true
	cfg.BcryptCost = 4 // the least, for speed
	e := must(embed.StartEtcd(cfg))(t)
	t.Cleanup(e.Close)
	<-e.Server.ReadyNotify()
	return e.Clients[0].Addr().String()
}

// put writes a record with new clients.
func put(t *testing.T, o Options) (m *Client, err error) {
	t.Helper()
	o.Log = zap.NewNop()
	if err := o.Check(); err != nil {
		t.Fatal(err)
	}
	m = must(New(o))(t)
	t.Cleanup(func() { _ = m.Close() })
	return m, write(t, m)
}

func write(t *testing.T, m *Client) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	return m.Once(ctx, 10*time.Second, func(ctx context.Context, c *clientv3.Client) error {
		_, err := c.Put(ctx, "/ashlar/main/x", "1")
		return err
	})
}

// addUsers makes the user ashlar, with the rights of the manual, and turns users on.
func addUsers(t *testing.T, c *clientv3.Client) {
	t.Helper()
	ctx := t.Context()
	_, err := c.RoleAdd(ctx, "metaserver")
	_, granted := c.RoleGrantPermission(ctx, "metaserver", "/ashlar/", clientv3.GetPrefixRangeEnd("/ashlar/"), clientv3.PermissionType(clientv3.PermReadWrite))
	errs := []error{err, granted}
	for _, u := range [][3]string{{"root", "root's", "root"}, {"ashlar", "secret 1 ", "metaserver"}, {"other", "x", ""}} {
		_, err := c.UserAdd(ctx, u[0], u[1])
		errs = append(errs, err)
		if u[2] != "" {
			_, err := c.UserGrantRole(ctx, u[0], u[2])
			errs = append(errs, err)
		}
	}
	_, err = c.AuthEnable(ctx)
	if err := errors.Join(append(errs, err)...); err != nil {
		t.Fatal(err)
	}
}

// TestEtcdOfYourOwn: the metaserver reaches an etcd with TLS and users, and each wrong setting has an error that says the remedy.
func TestEtcdOfYourOwn(t *testing.T) {
	// Without etcd-ca, the first handshake loads the system's certificates. On a busy machine that can outlast the
	// connect timeout, and put does not retry, so load them in advance.
	must(x509.SystemCertPool())(t)

	ca, stranger := newAuthority(t, "ours"), newAuthority(t, "theirs")
	cert, key := ca.sign("metaserver", time.Hour)
	foreignCert, foreignKey := stranger.sign("metaserver", time.Hour)
	address := startEtcd(t, ca)
	o := Options{Endpoints: []string{"https://" + address}, CA: ca.file, Cert: cert, Key: key}
	m, err := put(t, o)
	if err != nil {
		t.Fatal(err)
	}
	addUsers(t, m.Current())
	o.PasswordFile = text(t, "\ufeffsecret 1 \r\n")
	o.User = "ashlar"
	m, err = put(t, o)
	if err != nil {
		t.Fatal(err)
	}

	_, port, _ := net.SplitHostPort(address)
	for name, c := range map[string]struct {
		change func(*Options)
		want   string
	}{
		"good":                      {func(*Options) {}, ""},
		"without a scheme":          {func(o *Options) { o.Endpoints = []string{address} }, ""},
		"wrong authority":           {func(o *Options) { o.CA = stranger.file }, "does not contain that authority"},
		"no authority":              {func(o *Options) { o.CA = "" }, "set etcd-ca"},
		"wrong name":                {func(o *Options) { o.Endpoints = []string{"https://localhost:" + port} }, "use a name from the certificate"},
		"no certificate":            {func(o *Options) { o.Cert, o.Key = "", "" }, "set etcd-cert and etcd-key"},
		"certificate of a stranger": {func(o *Options) { o.Cert, o.Key = foreignCert, foreignKey }, "rejects the certificate"},
		"no user":                   {func(o *Options) { o.User, o.PasswordFile = "", "" }, "set etcd-user"},
		"wrong password":            {func(o *Options) { o.PasswordFile = text(t, "secret 1") }, "rejects the user ashlar"},
		"user without rights": {func(o *Options) {
			o.PasswordFile = text(t, "x")
			o.User = "other"
		}, "grant-permission"},
		"user that etcd has not got": {func(o *Options) { o.User = "nobody" }, "rejects the user nobody"},
	} {
		t.Run(name, func(t *testing.T) {
			o := o
			c.change(&o)
			m, err := put(t, o)
			if c.want == "" {
				if err != nil || m.Problem() != nil {
					t.Errorf("%v, %v", err, m.Problem())
				}
				return
			}
			if err == nil || m.Problem() == nil || !strings.Contains(m.Problem().Error(), c.want) {
				t.Errorf("%v, and as the trouble: %v; want %q", err, m.Problem(), c.want)
			}
		})
	}

	t.Run("new password", func(t *testing.T) { // the client of before goes on with the new content of the file
		root := o
		root.PasswordFile = text(t, "root's")
		root.User = "root"
		r, err := put(t, root)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := r.Current().UserChangePassword(t.Context(), "ashlar", "secret 2"); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(o.PasswordFile, []byte("\xff\xfes\x00e\x00c\x00r\x00e\x00t\x00 \x002\x00\r\x00\n\x00"), 0o600); err != nil { // PowerShell
			t.Fatal(err)
		}
		if err := write(t, m); err != nil || m.Problem() != nil {
			t.Errorf("%v, %v", err, m.Problem())
		}
	})
	t.Run("expired", func(t *testing.T) { // etcd reads its certificate for each connection
		ca.sign("etcd", -time.Hour)
		m, err := put(t, o)
		if err == nil || m.Problem() == nil || !strings.Contains(m.Problem().Error(), "give etcd a new certificate") {
			t.Errorf("%v, %v", err, m.Problem())
		}
	})
}

// TestCheck: settings that can not work are refused before the start, with the key.
func TestCheck(t *testing.T) {
	ca, other := newAuthority(t, "ours"), newAuthority(t, "theirs")
	cert, key := ca.sign("metaserver", time.Hour)
	_, otherKey := other.sign("metaserver", time.Hour)
	windows := func(path string) string {
		b := must(os.ReadFile(path))(t)
		return text(t, "\ufeff"+strings.ReplaceAll(string(b), "\n", "\r\n"))
	}
	for name, c := range map[string]struct {
		o    Options
		key  string
		want string
	}{
		"nothing":                {Options{}, "", ""},
		"all":                    {Options{CA: ca.file, Cert: cert, Key: key, User: "u", PasswordFile: text(t, "p\n")}, "", ""},
		"files of Windows":       {Options{CA: windows(ca.file), Cert: windows(cert), Key: windows(key)}, "", ""},
		"no URL":                 {Options{Endpoints: []string{"ftp://x:1"}}, "etcd", "neither HOST:PORT nor a URL"},
		"clear":                  {Options{Endpoints: []string{"http://x:1"}, CA: ca.file}, "etcd", "write https://"},
		"no key":                 {Options{Cert: cert}, "etcd-key", "is required"},
		"no certificate":         {Options{Key: key}, "etcd-cert", "is required"},
		"other key":              {Options{Cert: cert, Key: otherKey}, "etcd-key", "does not match"},
		"key for certificate":    {Options{Cert: text(t, "x"), Key: key}, "etcd-cert", "no certificate in PEM form"},
		"locked key":             {Options{Cert: cert, Key: text(t, "-----BEGIN ENCRYPTED PRIVATE KEY-----\n")}, "etcd-key", "openssl pkey"},
		"missing file":           {Options{CA: "/missing"}, "etcd-ca", "no such file"},
		"no certificate in file": {Options{CA: text(t, "x")}, "etcd-ca", "no certificate in PEM form"},
		"no password":            {Options{User: "u"}, "etcd-password-file", "the password of u is required"},
		"empty password":         {Options{User: "u", PasswordFile: text(t, "\r\n")}, "etcd-password-file", "one line"},
		"two lines":              {Options{User: "u", PasswordFile: text(t, "a\nb\n")}, "etcd-password-file", "one line"},
		"no user":                {Options{PasswordFile: text(t, "a")}, "etcd-user", "is required"},
	} {
		var bad *configs.Error
		if err := c.o.Check(); c.key == "" && err != nil || c.key != "" && (!errors.As(err, &bad) || bad.Key != c.key || !strings.Contains(bad.Why, c.want)) {
			t.Errorf("%s: %v, want %s: %s", name, err, c.key, c.want)
		}
	}
}
