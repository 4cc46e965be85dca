package console

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// certificateLife is the validity of the console's self-signed certificate. It is long because clients pin the
// fingerprint.
const certificateLife = 10 * 365 * 24 * time.Hour

// certificateFile holds the self-signed certificate and its key, in Options.Dir.
const certificateFile = "console.pem"

// StoredFingerprint returns the SHA-256 of the self-signed certificate that a console keeps in dir.
func StoredFingerprint(dir string) (string, error) {
	file := filepath.Join(dir, certificateFile)
	p := &keyPair{certFile: file, keyFile: file}
	if _, err := p.load(); err != nil {
		return "", err
	}
	return p.fingerprint(), nil
}

// certificate returns the configured certificate or, if there is none, the console's self-signed one, which it creates
// on first use. host is the host that the console listens on.
func (o *Options) certificate(host string) (*keyPair, error) {
	if (o.CertFile == "") != (o.KeyFile == "") {
		return nil, errors.New("--tls-cert and --tls-key must be used together")
	}
	own := filepath.Join(o.Dir, certificateFile)
	if _, err := os.Stat(own); o.CertFile == "" && errors.Is(err, os.ErrNotExist) {
		if err := makeCertificate(own, host); err != nil {
			return nil, fmt.Errorf("cannot create a certificate: %w: choose another --dir", err)
		}
	}
	p := &keyPair{certFile: cmp.Or(o.CertFile, own), keyFile: cmp.Or(o.KeyFile, own)}
	_, err := p.load()
	return p, err
}

// makeCertificate writes a self-signed certificate and its key to one file.
func makeCertificate(path, host string) error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	form := &x509.Certificate{
		Subject: pkix.Name{CommonName: "ashlar console"}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(certificateLife),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	machine, _ := os.Hostname() // the certificate works without it
	for _, name := range []string{host, machine, "localhost", "127.0.0.1"} {
		if ip := net.ParseIP(name); ip != nil && !ip.IsUnspecified() {
			form.IPAddresses = append(form.IPAddresses, ip)
		} else if ip == nil && name != "" {
			form.DNSNames = append(form.DNSNames, name)
		}
	}
	certificate, err := x509.CreateCertificate(rand.Reader, form, form, key.Public(), key)
	if err != nil {
		return err
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	text := slices.Concat(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}))
	if err := atomicfile.Write(path, text, 0o600); err != nil {
		return err
	}
	return atomicfile.SyncDir(filepath.Dir(filepath.Dir(path))) // the directory may be new too
}

// renewEvery is the interval at which the certificate files are read again.
const renewEvery = 5 * time.Second

// keyPair is a certificate that is reloaded when its files change.
type keyPair struct {
	certFile, keyFile string
	current           atomic.Pointer[tls.Certificate]
}

// load reads the files and reports whether the certificate has changed. On error, the previous certificate stays in
// use.
func (p *keyPair) load() (bool, error) {
	next, err := loadKeyPair(p.certFile, p.keyFile)
	if err != nil {
		return false, fmt.Errorf("cannot load a PEM certificate and key from %s and %s: %w", p.certFile, p.keyFile, err)
	}
	old := p.current.Swap(&next)
	return old == nil || !slices.EqualFunc(old.Certificate, next.Certificate, bytes.Equal), nil
}

func (p *keyPair) get(*tls.ClientHelloInfo) (*tls.Certificate, error) { return p.current.Load(), nil }

func (p *keyPair) fingerprint() string { return adminapi.Fingerprint(p.current.Load().Certificate[0]) }

// follow reloads the files periodically and whenever now receives a signal, until ctx is done. It logs each change, and
// each error once.
func (p *keyPair) follow(ctx context.Context, now <-chan os.Signal, log func(format string, args ...any)) {
	tick := time.NewTicker(renewEvery)
	defer tick.Stop()
	for logged := ""; ; {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		case <-now:
			logged = ""
		}
		changed, err := p.load()
		switch {
		case changed:
			log("Loaded a new certificate with the fingerprint %s", p.fingerprint())
			logged = ""
		case err == nil:
			logged = ""
		case err.Error() != logged:
			log("Keeping the previous certificate: %v", err)
			logged = err.Error()
		}
	}
}

// Fingerprint returns the SHA-256 of the console's certificate, or "" if the console serves plain HTTP.
func (c *Console) Fingerprint() string {
	if c.keys == nil {
		return ""
	}
	return c.keys.fingerprint()
}

// ReloadCertificate reloads the certificate files periodically and whenever now receives a signal, until ctx is done.
// The console must serve HTTPS.
func (c *Console) ReloadCertificate(ctx context.Context, now <-chan os.Signal, log func(string, ...any)) {
	c.keys.follow(ctx, now, log)
}

// loadKeyPair is tls.LoadX509KeyPair with a limit on the size of the files.
func loadKeyPair(certFile, keyFile string) (tls.Certificate, error) {
	cert, err := format.ReadFile(certFile, format.SmallFileMax)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := format.ReadFile(keyFile, format.SmallFileMax)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(cert, key)
}
