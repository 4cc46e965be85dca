package etcdclient

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"strings"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/configs"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Options describe how to reach etcd. The files are reread for each connection and each login, so a renewed certificate
// or a new password takes effect without a restart.
type Options struct {
	// Endpoints are the members, HOST:PORT or URLs.
	Endpoints []string
	// Builtin means that Endpoints belong to the built-in etcd, whose other members are learned from the cluster.
	Builtin bool
	// CA is a PEM file with the certificate authorities that sign etcd's certificates; empty means the system's.
	CA string
	// Cert and Key are PEM files with a client certificate and its private key; empty means none.
	Cert, Key string
	// User and PasswordFile are for an etcd with authentication; empty means none.
	User, PasswordFile string
	// Identity holds the certificate for "ashlar etcd", whose endpoints are not URLs. It may be nil.
	Identity *trust.Identity
	// Log must not be nil.
	Log *zap.Logger
}

// Check returns an error that names the configuration key of the first unusable value.
func (o *Options) Check() error {
	for _, e := range o.Endpoints {
		if err := configs.Endpoint("etcd", e); err != nil {
			return err
		}
		if o.Builtin && (o.secure(e) || strings.Contains(e, "://")) {
			return configs.Errorf("builtin-etcd", "the built-in etcd uses the machine's certificate: write HOST:PORT in etcd, and leave out etcd-ca and etcd-cert")
		}
		if strings.HasPrefix(e, "http://") && o.CA+o.Cert != "" {
			return configs.Errorf("etcd", "%s is unencrypted, but etcd-ca and etcd-cert require TLS: write https://", e)
		}
	}
	switch {
	case o.Cert != "" && o.Key == "":
		return configs.Errorf("etcd-key", "the file with the private key for etcd-cert is required")
	case o.Cert == "" && o.Key != "":
		return configs.Errorf("etcd-cert", "the file with the certificate for etcd-key is required")
	case o.User != "" && o.PasswordFile == "":
		return configs.Errorf("etcd-password-file", "a file with the password of %s is required", o.User)
	case o.User == "" && o.PasswordFile != "":
		return configs.Errorf("etcd-user", "the user whose password is in etcd-password-file is required")
	}
	if _, err := o.tls(); err != nil {
		return err
	}
	if o.User == "" {
		return nil
	}
	_, err := o.password()
	return err
}

// secure reports whether an endpoint is reached with TLS and the configured certificate files.
func (o *Options) secure(endpoint string) bool {
	return strings.HasPrefix(endpoint, "https://") || !strings.Contains(endpoint, "://") && o.CA+o.Cert != ""
}

// tls builds a TLS configuration from the certificate files.
func (o *Options) tls() (*tls.Config, error) {
	c := &tls.Config{MinVersion: tls.VersionTLS12}
	if o.CA != "" {
		text, err := readText("etcd-ca", o.CA)
		if err != nil {
			return nil, err
		}
		c.RootCAs = x509.NewCertPool()
		if !c.RootCAs.AppendCertsFromPEM(text) {
			return nil, configs.Errorf("etcd-ca", "%s has no certificate in PEM form, which begins with -----BEGIN CERTIFICATE-----", o.CA)
		}
	}
	if o.Cert == "" {
		return c, nil
	}
	cert, err := readText("etcd-cert", o.Cert)
	if err != nil {
		return nil, err
	}
	key, err := readText("etcd-key", o.Key)
	if err != nil {
		return nil, err
	}
	if b, _ := pem.Decode(cert); b == nil {
		return nil, configs.Errorf("etcd-cert", "%s has no certificate in PEM form, which begins with -----BEGIN CERTIFICATE-----", o.Cert)
	}
	if bytes.Contains(key, []byte("ENCRYPTED")) {
		return nil, configs.Errorf("etcd-key", "%s has a passphrase: write a key without one with openssl pkey -in %s -out FILE", o.Key, o.Key)
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return nil, configs.Errorf("etcd-key", "%s does not match the certificate in %s: %v", o.Key, o.Cert, err)
	}
	c.Certificates = []tls.Certificate{pair}
	return c, nil
}

// password reads the user's password, without a trailing newline.
func (o *Options) password() (string, error) {
	text, err := readText("etcd-password-file", o.PasswordFile)
	if err != nil {
		return "", err
	}
	p := strings.TrimSuffix(strings.TrimSuffix(string(text), "\n"), "\r")
	if p == "" || strings.ContainsAny(p, "\r\n") {
		return "", configs.Errorf("etcd-password-file", "%s must contain exactly one line with the password", o.PasswordFile)
	}
	return p, nil
}

// readText reads a text file and returns it as UTF-8 without a byte order mark. Windows editors and shells write byte
// order marks and UTF-16.
func readText(key, path string) ([]byte, error) {
	b, err := format.ReadFile(path, format.SmallFileMax)
	if err != nil {
		return nil, configs.Errorf(key, "%v", err)
	}
	return format.ToUTF8(b), nil
}
