package bucket

import (
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/url"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"
)

// The values of Config.Addressing.
const (
	AddressingPath        = "path"
	AddressingVirtualHost = "virtual-host"
)

// Config says where a bucket is and how to reach it. A directory needs only URL.
type Config struct {
	// URL is s3://BUCKET/PREFIX, or the absolute path of a directory.
	URL string
	// Endpoint is the URL of the S3 server. Empty selects Amazon S3 in the region.
	Endpoint string
	// Region is the S3 region. Empty selects us-east-1.
	Region string
	// Addressing is path or virtual-host. Empty selects path with an endpoint, and virtual-host without.
	Addressing string
	// CAPEM has the certificates of a private certificate authority. The system's authorities are trusted too.
	CAPEM []byte
	// ProxySecret is the URL of an HTTP proxy, which may contain a password. Empty means no proxy, whatever the
	// environment says.
	ProxySecret string `json:"-"`
	// AccessKeyID and AccessKeySecret are the S3 credentials.
	AccessKeyID     string
	AccessKeySecret string `json:"-"`
}

// String returns the URL, so that printing a Config shows no secret.
func (c Config) String() string { return c.URL }

// IsDirectory reports whether the bucket is a directory.
func (c Config) IsDirectory() bool { return filepath.IsAbs(c.URL) }

// Open returns the bucket that c describes. It does no I/O, and the bucket needs no closing.
func Open(c Config) (Bucket, error) {
	if err := c.Validate(); err != nil {
		return nil, err
	}
	if c.IsDirectory() {
		return newDirectory(filepath.Clean(c.URL)), nil
	}
	return newS3(c)
}

var (
	// Old buckets and some servers allow capitals and underscores.
	bucketPattern = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,254}$`) })
	regionPattern = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_-]{0,62}$`) })
)

// Validate checks c without any I/O. Its errors contain no secret.
func (c Config) Validate() error {
	if c.IsDirectory() {
		return c.validateDirectory()
	}
	if _, _, err := splitURL(c.URL); err != nil {
		return err
	}
	if c.Region != "" && !regionPattern().MatchString(c.Region) {
		return fmt.Errorf("%q is not a region; an example is eu-central-1", c.Region)
	}
	if c.Addressing != "" && c.Addressing != AddressingPath && c.Addressing != AddressingVirtualHost {
		return fmt.Errorf("the addressing must be %s or %s, not %q", AddressingPath, AddressingVirtualHost, c.Addressing)
	}
	if err := c.validateEndpoint(); err != nil {
		return err
	}
	if len(c.CAPEM) > 0 && !x509.NewCertPool().AppendCertsFromPEM(c.CAPEM) {
		return errors.New("the certificate authority's file has no certificate in PEM format")
	}
	if c.ProxySecret != "" {
		if u, err := url.Parse(c.ProxySecret); err != nil || !isHTTP(u) {
			return errors.New("the proxy must be a URL such as http://proxy.example.com:3128 or http://USER:PASSWORD@proxy.example.com:3128")
		}
	}
	if c.AccessKeyID == "" || c.AccessKeySecret == "" {
		return errors.New("an S3 bucket needs an access key and its secret")
	}
	if strings.ContainsFunc(c.AccessKeyID+c.AccessKeySecret, unicode.IsControl) {
		return errors.New("the access key or its secret contains a line break or another control character")
	}
	return nil
}

func (c Config) validateDirectory() error {
	if filepath.Clean(c.URL) == "/" || strings.ContainsFunc(c.URL, unicode.IsControl) {
		return fmt.Errorf("%q cannot be the directory of a repository", c.URL)
	}
	if c.Endpoint+c.Region+c.Addressing+c.ProxySecret+c.AccessKeyID+c.AccessKeySecret != "" || len(c.CAPEM) > 0 {
		return fmt.Errorf("%s is a directory, so it takes no endpoint, region, addressing, certificate authority, proxy or credentials", c.URL)
	}
	return nil
}

func (c Config) validateEndpoint() error {
	if c.Endpoint == "" {
		return nil
	}
	u, err := url.Parse(c.Endpoint)
	switch {
	case strings.Contains(c.Endpoint, "@"):
		return errors.New("the endpoint must not contain credentials")
	case err != nil || !isHTTP(u) || u.RawQuery != "" || u.Fragment != "":
		return errors.New("the endpoint must be a URL such as https://s3.example.com or http://192.0.2.7:9000")
	case c.Addressing == AddressingVirtualHost && net.ParseIP(u.Hostname()) != nil:
		return errors.New("virtual-host addressing needs an endpoint with a host name, not an IP address")
	}
	return nil
}

func isHTTP(u *url.URL) bool {
	return (u.Scheme == "http" || u.Scheme == "https") && u.Hostname() != ""
}

// splitURL returns the bucket of an S3 URL, and its prefix, which is empty or ends in "/".
func splitURL(s string) (bucket, prefix string, err error) {
	rest, ok := strings.CutPrefix(s, "s3://")
	if strings.HasPrefix(s, "http://") || strings.HasPrefix(s, "https://") {
		return "", "", errors.New("the location must be s3://BUCKET/PREFIX; give the server's URL as the endpoint")
	}
	if !ok {
		return "", "", errors.New("the location must be s3://BUCKET/PREFIX or the absolute path of a directory")
	}
	bucket, prefix, _ = strings.Cut(rest, "/")
	if !bucketPattern().MatchString(bucket) {
		return "", "", errors.New("in s3://BUCKET/PREFIX, BUCKET must be a name of letters, digits, dots and hyphens; the server and the credentials are given separately")
	}
	prefix = strings.TrimRight(prefix, "/")
	if prefix == "" {
		return bucket, "", nil
	}
	if CheckName(prefix) != nil {
		return "", "", fmt.Errorf("the prefix %q is too long, or has a part that is empty, starts with a dot or contains a special character", prefix)
	}
	return bucket, prefix + "/", nil
}

// nameMax is half of S3's limit for a key, which consists of the prefix and the name.
const nameMax = 511

// CheckName checks the name of an object. No part may be empty or start with a dot, so a name cannot leave the prefix.
// Listings omit all other names.
func CheckName(name string) error {
	valid := len(name) <= nameMax && utf8.ValidString(name) && !strings.ContainsFunc(name, unicode.IsControl) && !strings.Contains(name, `\`)
	for part := range strings.SplitSeq(name, "/") {
		valid = valid && part != "" && part[0] != '.'
	}
	if !valid {
		return fmt.Errorf("%q is not a valid object name", name)
	}
	return nil
}

// CheckDir checks the argument dir of Bucket.List.
func CheckDir(dir string) error {
	if name, ok := strings.CutSuffix(dir, "/"); dir != "" && (!ok || CheckName(name) != nil) {
		return fmt.Errorf("%q is not a valid directory name", dir)
	}
	return nil
}

// CheckRange checks the arguments of Bucket.Get.
func CheckRange(name string, offset, length int64) error {
	if offset < 0 || length < 0 {
		return fmt.Errorf("read %s: invalid range of %d bytes at offset %d", name, length, offset)
	}
	return CheckName(name)
}
