package console

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/adminapi"
)

// renewEvery is the interval at which the certificate files are read again.
const renewEvery = 5 * time.Second

// keyPair is a certificate that follows its files.
type keyPair struct {
	certFile, keyFile string
	current           atomic.Pointer[tls.Certificate]
}

// load reads the files, and reports whether the certificate has changed. After an error the previous one stays.
func (p *keyPair) load() (bool, error) {
	next, err := tls.LoadX509KeyPair(p.certFile, p.keyFile)
	if err != nil {
		return false, fmt.Errorf("%s and %s are no certificate and key in PEM form: %w", p.certFile, p.keyFile, err)
	}
	old := p.current.Swap(&next)
	return old == nil || !slices.EqualFunc(old.Certificate, next.Certificate, bytes.Equal), nil
}

func (p *keyPair) get(*tls.ClientHelloInfo) (*tls.Certificate, error) { return p.current.Load(), nil }

func (p *keyPair) fingerprint() string { return adminapi.Fingerprint(p.current.Load().Certificate[0]) }

// follow loads the files periodically and at each signal from now, until ctx is done. It logs each change, and each error once.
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
			log("The console keeps its previous certificate: %v", err)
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

// ReloadCertificate reloads the certificate files periodically and on each signal from now, until ctx is done. The
// console must serve HTTPS.
func (c *Console) ReloadCertificate(ctx context.Context, now <-chan os.Signal, log func(string, ...any)) {
	c.keys.follow(ctx, now, log)
}
