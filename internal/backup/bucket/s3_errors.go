package bucket

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/xml"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"
)

// failure is an error for the user.
type failure struct {
	text string
	// kind is one of the package's errors, or nil.
	kind error
	// retry means that another attempt is worthwhile at once.
	retry bool
}

func (f *failure) Error() string { return f.text }
func (f *failure) Unwrap() error { return f.kind }

func final(kind error, format string, args ...any) *failure {
	return &failure{text: fmt.Sprintf(format, args...), kind: kind}
}

func temporary(format string, args ...any) *failure {
	return &failure{text: fmt.Sprintf(format, args...), retry: true}
}

// reply is an HTTP reply that reports an error.
type reply struct {
	status        int
	code, message string
	// region is the bucket's region, if the server names it.
	region string
	// date is the server's time, or zero.
	date time.Time
	// wantsTLS means that an HTTPS port has answered a plain request.
	wantsTLS  bool
	fromProxy bool
	// listing means that the request was for a listing, and not for an object.
	listing bool
}

func (r *reply) Error() string {
	text := cmp.Or(r.code, http.StatusText(r.status))
	if r.message != "" {
		text += ": " + r.message
	}
	return fmt.Sprintf("HTTP %d %s", r.status, text)
}

var expectedRegion = regexp.MustCompile(`expecting ['"]([\w-]+)['"]`)

func parseReply(resp *http.Response, body []byte) *reply {
	var doc struct{ Code, Message, Region string }
	_ = xml.Unmarshal(body, &doc) // a proxy or web server sends something else
	r := &reply{status: resp.StatusCode, code: doc.Code, message: doc.Message, region: cmp.Or(resp.Header.Get("X-Amz-Bucket-Region"), doc.Region)}
	if m := expectedRegion.FindStringSubmatch(doc.Message); m != nil {
		r.region = m[1]
	}
	r.date, _ = http.ParseTime(resp.Header.Get("Date"))
	r.wantsTLS = r.status == http.StatusBadRequest && r.code == "" && (bytes.Contains(body, []byte("HTTPS")) || bytes.Contains(body, []byte("SSL")))
	return r
}

func hasCode(err error, code string) bool {
	r, ok := errors.AsType[*reply](err)
	return ok && r.code == code
}

// rejectsHeader reports whether the server lacks or demands an optional header of a PUT. Servers have no common code
// for that.
func rejectsHeader(err error) bool {
	r, ok := errors.AsType[*reply](err)
	if !ok {
		return false
	}
	codes := []string{"InvalidArgument", "InvalidRequest", "MissingContentMD5", "NotImplemented", "UnsupportedHeader", "BadRequest"}
	return r.status == http.StatusNotImplemented || r.status == http.StatusBadRequest && slices.Contains(codes, r.code)
}

// connectError returns the failure to connect to the server or proxy, if err is one.
func connectError(err error) *net.OpError {
	if op, ok := errors.AsType[*net.OpError](err); ok && (op.Op == "dial" || op.Op == "proxyconnect") {
		return op
	}
	return nil
}

// explain replaces an error of the SDK, the network or the server by its cause. Settings that keep the server from
// being used are ErrDenied.
func (b *s3Bucket) explain(err error) *failure {
	f, ok := errors.AsType[*failure](err)
	if ok {
		return f
	}
	if r, ok := errors.AsType[*reply](err); ok {
		f = b.explainReply(r)
		if server := b.serverWithoutBucket(); server != "" && !f.retry && (r.listing || r.code == "AccessDenied") {
			f.text += ". The endpoint seems to include the bucket's name: try " + server
		}
	} else {
		f = b.explainConnection(err)
	}
	// Part of the text comes from the server.
	f.text = strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, fmt.Sprintf("%.400s", strings.ReplaceAll(f.text, b.config.AccessKeySecret, "[secret]")))
	return f
}

func (b *s3Bucket) explainReply(r *reply) *failure {
	switch r.code {
	case "NoSuchKey":
		if r.listing {
			return final(ErrDenied, "the server takes the bucket's name for that of an object; check the endpoint and the addressing")
		}
		return final(ErrNotFound, "%v", ErrNotFound)
	case "NoSuchBucket":
		return final(ErrNoBucket, "%v; create it on the server, or check its name and the endpoint", ErrNoBucket)
	case "InvalidAccessKeyId", "XAdminUserNotFound":
		return final(ErrDenied, "access denied: the server does not know the access key; check the credentials and the endpoint")
	case "SignatureDoesNotMatch":
		return final(ErrDenied, "access denied: the secret does not match the access key; check the credentials")
	case "RequestTimeTooSkewed":
		by := "too much"
		if !r.date.IsZero() {
			by = time.Since(r.date).Abs().Round(time.Minute).String()
		}
		return final(ErrDenied, "access denied: the clocks of this machine and the server differ by %s; synchronize them", by)
	case "InvalidObjectState":
		return final(ErrDenied, "the object is in an archive storage class; restore it on the server, and exclude the repository from lifecycle rules")
	case "QuotaExceeded", "XMinioAdminBucketQuotaExceeded", "XMinioStorageFull", "InsufficientStorage", "InsufficientCapacity", "NoSpaceLeftOnDevice":
		return final(ErrFull, "%v: the bucket is full or over its quota (%s)", ErrFull, r.code)
	case "ObjectLocked", "ObjectLockedByBucketPolicy", "ObjectUnderActiveHold", "RetentionPolicyNotMet":
		return final(ErrDenied, "access denied: the object is locked (%s)", r.code)
	case "RequestTimeout", "IncompleteBody", "BadDigest", "XAmzContentChecksumMismatch", "ConditionalRequestConflict", "OperationAborted":
		return temporary("the upload was interrupted or damaged (%v)", r)
	}
	switch {
	case r.status == http.StatusProxyAuthRequired:
		return final(ErrDenied, "access denied: the proxy needs a valid user and password in its URL")
	case r.fromProxy && r.status < 500:
		return final(ErrDenied, "access denied: the proxy refuses to connect to %s (%v)", b.server(), r)
	case r.fromProxy:
		return temporary("the proxy cannot connect to %s (%v)", b.server(), r)
	case r.wantsTLS:
		return final(ErrDenied, "%s expects HTTPS; start the endpoint with https://", b.server())
	case r.status == http.StatusPreconditionFailed:
		return final(ErrExists, "%v", ErrExists)
	case r.status == http.StatusInsufficientStorage:
		return final(ErrFull, "%v: the server's storage is full", ErrFull)
	case r.status >= 500 && r.status != http.StatusNotImplemented, r.status == http.StatusTooManyRequests, r.status == http.StatusRequestTimeout:
		return temporary("the server is failing or overloaded (%v)", r)
	case r.region != "" && r.region != b.config.Region && r.status <= http.StatusBadRequest:
		return final(ErrDenied, "the bucket is in the region %s, not %s; set that region", r.region, b.config.Region)
	case r.status < 400:
		return final(ErrDenied, "the server redirects to another address (%v); check the endpoint and the region", r)
	case r.status == http.StatusForbidden && strings.Contains(strings.ToLower(r.message), "cap exceeded"): // Backblaze B2
		return final(ErrFull, "%v: the account is over its quota (%v)", ErrFull, r)
	case r.status == http.StatusForbidden || r.status == http.StatusUnauthorized || strings.Contains(r.message, "WORM"):
		return final(ErrDenied, "access denied (%v); check the access key's permissions and the bucket's policy", r)
	case r.code == "":
		return final(nil, "%s does not answer like an S3 server (%v); check the endpoint", b.server(), r)
	}
	return final(nil, "the server refuses the request (%v)", r)
}

func (b *s3Bucket) explainConnection(err error) *failure {
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return final(ErrDenied, "the certificate of %s is not trusted; give the certificate of the authority that signed it", b.server())
	}
	if e, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return final(ErrDenied, "the certificate of %s is not valid: %s", b.server(), strings.TrimPrefix(e.Err.Error(), "x509: "))
	}
	op := connectError(err)
	peer := b.server()
	if op != nil && op.Op == "proxyconnect" {
		peer = "the proxy"
	}
	if _, ok := errors.AsType[tls.RecordHeaderError](err); ok {
		return final(ErrDenied, "%s does not use HTTPS on that port; check the port, or start the URL with http://", peer)
	}
	if e, ok := errors.AsType[*net.DNSError](err); ok {
		return temporary("cannot resolve the host name %s: %s", e.Name, e.Err)
	}
	cause := err
	for errors.Unwrap(cause) != nil {
		cause = errors.Unwrap(cause)
	}
	closed := isClosed(err)
	switch {
	case op != nil:
		return temporary("cannot connect to %s: %v", peer, cause)
	case closed && b.isPlainHTTP():
		return temporary("%s closed the connection before the reply was complete; if this persists, check whether it expects https://", peer)
	case closed:
		return temporary("%s closed the connection before the reply was complete", peer)
	case b.isPlainHTTP() && strings.Contains(cause.Error(), `"\x15\x03`): // a TLS alert
		return final(ErrDenied, "%s expects HTTPS; start the endpoint with https://", peer)
	}
	return temporary("%s: %v", peer, cause)
}

func (b *s3Bucket) server() string {
	return cmp.Or(b.config.Endpoint, "Amazon S3 in "+b.config.Region)
}

// serverWithoutBucket returns the endpoint without the bucket's name, or "" if it does not have that name. The consoles
// of some services show such a URL. It is not refused, because a server's own name or path may be the same word.
func (b *s3Bucket) serverWithoutBucket() string {
	u, err := url.Parse(b.config.Endpoint)
	if err != nil {
		return ""
	}
	if before, _, ok := strings.Cut(u.Path+"/", "/"+b.bucket+"/"); ok {
		u.Path = before
		return u.String()
	}
	// In BUCKET.example.com, the name is more likely that of the server.
	if host, ok := strings.CutPrefix(u.Host, b.bucket+"."); ok && strings.Count(host, ".") >= 2 {
		u.Host = host
		return u.String()
	}
	return ""
}
