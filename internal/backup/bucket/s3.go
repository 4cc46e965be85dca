package bucket

import (
	"cmp"
	"context"
	"crypto/md5"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
)

const (
	// growMax limits the memory that is allocated for a length that the server has only announced.
	growMax = 32 << 20
	// listPagesMax ends a listing that would go on forever. A page has up to 1,000 names.
	listPagesMax = 1 << 20
)

// s3Bucket is a Bucket in an S3 server. The SDK builds, signs and parses requests. Retries, timeouts and error replies
// are handled here.
type s3Bucket struct {
	config         Config
	bucket, prefix string
	client         *s3.Client
	transport      http.RoundTripper
	limits         limits
	pageSize       int32
	// variant is the putVariant that the server has accepted last.
	variant atomic.Uint32
	// checksCRC means that the server has confirmed a CRC32C. Some servers ignore it.
	checksCRC atomic.Bool
}

func newS3(c Config) (Bucket, error) {
	bucket, prefix, err := splitURL(c.URL)
	if err != nil {
		return nil, err
	}
	c.Region = cmp.Or(c.Region, "us-east-1")
	options := s3.Options{
		Region: c.Region,
		Credentials: aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
			return aws.Credentials{AccessKeyID: c.AccessKeyID, SecretAccessKey: c.AccessKeySecret}, nil
		}),
		UsePathStyle:               c.Addressing == AddressingPath || c.Addressing == "" && c.Endpoint != "",
		Retryer:                    aws.NopRetryer{},
		DisableClockSkewCorrection: true, // backups are dated by this clock, so a wrong one must be reported
		RequestChecksumCalculation: aws.RequestChecksumCalculationWhenRequired,
		ResponseChecksumValidation: aws.ResponseChecksumValidationWhenRequired,
	}
	if c.Endpoint != "" {
		options.BaseEndpoint = aws.String(strings.TrimRight(c.Endpoint, "/"))
	}
	return &s3Bucket{
		config: c, bucket: bucket, prefix: prefix, client: s3.New(options, withSigner),
		transport: newTransport(c), limits: defaultLimits, pageSize: 1000,
	}, nil
}

// putVariant is a set of changes to a PUT, for servers that reject the usual one.
type putVariant uint32

const (
	// withMD5 sends Content-MD5 instead of a CRC32C. Either lets the server detect damage in transit and satisfies object
	// lock, but MD5 takes far more CPU.
	withMD5 putVariant = 1 << iota
	// withoutCondition omits If-None-Match.
	withoutCondition
)

func (b *s3Bucket) Put(ctx context.Context, name string, data []byte) error {
	if err := CheckName(name); err != nil {
		return err
	}
	return b.retry(ctx, "write", name, func(ctx context.Context, a *attempt) error { return b.put(ctx, a, name, data, false) })
}

// Create looks for the object first, because some servers ignore If-None-Match. On those, two simultaneous calls can
// both succeed.
func (b *s3Bucket) Create(ctx context.Context, name string, data []byte) error {
	if err := CheckName(name); err != nil {
		return err
	}
	return b.retry(ctx, "write", name, func(ctx context.Context, a *attempt) error {
		_, err := b.get(ctx, a, nil, name, nil, 0, 0)
		if err == nil || hasCode(err, "InvalidObjectState") {
			return final(ErrExists, "%v", ErrExists)
		}
		if !hasCode(err, "NoSuchKey") {
			return err
		}
		return b.put(ctx, a, name, data, true)
	})
}

// put tries the variants until the server accepts one.
func (b *s3Bucket) put(ctx context.Context, a *attempt, name string, data []byte, exclusive bool) (err error) {
	known := putVariant(b.variant.Load())
	variants := []putVariant{known, known ^ withMD5}
	if exclusive && known&withoutCondition == 0 {
		variants = append(variants, known|withoutCondition, known^withMD5|withoutCondition)
	}
	for _, v := range variants {
		err = b.putAs(ctx, a, name, data, exclusive, v)
		if err == nil && v != known {
			b.variant.Store(uint32(v))
		}
		if !rejectsHeader(err) {
			break
		}
	}
	return err
}

func (b *s3Bucket) putAs(ctx context.Context, a *attempt, name string, data []byte, exclusive bool, v putVariant) error {
	body := &loan{data: data}
	defer body.end()
	size := int64(len(data))
	in := &s3.PutObjectInput{Bucket: &b.bucket, Key: aws.String(b.prefix + name), Body: io.NewSectionReader(body, 0, size), ContentLength: &size}
	// Without TLS, only the server's check protects the data on its way.
	if v&withMD5 != 0 || b.isPlainHTTP() && !b.checksCRC.Load() {
		sum := md5.Sum(data)
		in.ContentMD5 = aws.String(base64.StdEncoding.EncodeToString(sum[:]))
	}
	if v&withMD5 == 0 {
		sum := binary.BigEndian.AppendUint32(nil, crc32.Checksum(data, crc32.MakeTable(crc32.Castagnoli)))
		in.ChecksumAlgorithm, in.ChecksumCRC32C = types.ChecksumAlgorithmCrc32c, aws.String(base64.StdEncoding.EncodeToString(sum))
	}
	if exclusive && v&withoutCondition == 0 {
		in.IfNoneMatch = aws.String("*")
	}
	// The signature covers the checksum, so the body needs no SHA-256, which the SDK would compute for plain HTTP.
	out, err := b.client.PutObject(ctx, in, a.use, s3.WithAPIOptions(v4.SwapComputePayloadSHA256ForUnsignedPayloadMiddleware))
	if err == nil && in.ChecksumCRC32C != nil && aws.ToString(out.ChecksumCRC32C) == *in.ChecksumCRC32C {
		b.checksCRC.Store(true)
	}
	return err
}

func (b *s3Bucket) isPlainHTTP() bool {
	return strings.HasPrefix(strings.ToLower(b.config.Endpoint), "http:")
}

func (b *s3Bucket) Get(ctx context.Context, dst []byte, name string, offset, length int64) ([]byte, error) {
	if err := CheckRange(name, offset, length); err != nil {
		return dst, err
	}
	return b.getVersion(ctx, dst, name, nil, offset, length)
}

// getVersion is Get for the version with an id, or for the current one if id is nil.
func (b *s3Bucket) getVersion(ctx context.Context, dst []byte, name string, id *string, offset, length int64) ([]byte, error) {
	var data []byte
	err := b.retry(ctx, "read", name, func(ctx context.Context, a *attempt) (err error) {
		data, err = b.get(ctx, a, dst, name, id, offset, min(length, math.MaxInt64-offset))
		if hasCode(err, "NoSuchVersion") {
			return final(ErrNotFound, "%v", ErrNotFound)
		}
		return b.explainRead(err)
	})
	if err != nil {
		return dst, err
	}
	return data, nil
}

func (b *s3Bucket) get(ctx context.Context, a *attempt, dst []byte, name string, version *string, offset, length int64) ([]byte, error) {
	byteRange := fmt.Sprintf("bytes=%d-", offset)
	if length <= math.MaxInt32 {
		byteRange += fmt.Sprint(offset + max(length-1, 0))
	}
	a.streaming = true
	out, err := b.client.GetObject(ctx, &s3.GetObjectInput{Bucket: &b.bucket, Key: aws.String(b.prefix + name), VersionId: version, Range: &byteRange}, a.use)
	a.streaming = false
	if r, ok := errors.AsType[*reply](err); ok && r.status == http.StatusRequestedRangeNotSatisfiable {
		return dst, nil
	}
	if err != nil {
		return nil, err
	}
	defer func() { _ = out.Body.Close() }()
	// The body has the bytes from start to end of the object. A server that ignores Range sends all of them.
	start, end := int64(0), int64(-1)
	if out.ContentRange != nil && aws.ToInt64(cmp.Or(out.ContentLength, &end)) != 0 {
		if start, end, err = parseContentRange(*out.ContentRange, offset, length); err != nil {
			return nil, err
		}
	} else if out.ContentLength != nil {
		end = *out.ContentLength
	}
	if end >= 0 {
		length = min(length, end-offset)
	}
	if length <= 0 {
		return dst, nil
	}
	if _, err = io.CopyN(io.Discard, out.Body, offset-start); err == nil {
		dst, err = appendFrom(dst, out.Body, length)
	}
	if end < 0 && errors.Is(err, io.EOF) {
		return dst, nil
	}
	if isClosed(err) {
		return dst, &failure{text: b.server() + " closed the connection before the reply was complete", kind: ErrUnreadable, retry: true}
	}
	return dst, err
}

// parseContentRange checks that a reply has the requested bytes, as far as the object has them.
func parseContentRange(header string, offset, length int64) (start, end int64, err error) {
	var last, size int64
	n, _ := fmt.Sscanf(header, "bytes %d-%d/%d", &start, &last, &size) // the size may be "*"
	malformed := n < 2 || start < 0 || last < start || last == math.MaxInt64
	endsEarly := last+1 < offset+length && last+1 != size
	if malformed || start > offset || endsEarly {
		return 0, 0, fmt.Errorf("the server sent the range %.60q instead of %d bytes at offset %d", header, length, offset)
	}
	return start, last + 1, nil
}

// appendFrom reads length bytes directly into dst. It returns io.EOF if there are fewer.
func appendFrom(dst []byte, r io.Reader, length int64) ([]byte, error) {
	for length > 0 {
		if len(dst) == cap(dst) {
			dst = slices.Grow(dst, int(min(length, growMax)))
		}
		free := dst[len(dst):cap(dst)]
		n, err := r.Read(free[:min(length, int64(len(free)))])
		dst = dst[:len(dst)+n]
		length -= int64(n)
		if err != nil && length > 0 {
			return dst, err
		}
	}
	return dst, nil
}

func (b *s3Bucket) List(ctx context.Context, dir string, recursive bool, f func(Object) error) error {
	return b.list(ctx, dir, recursive, nil, f)
}

func (b *s3Bucket) list(ctx context.Context, dir string, recursive bool, startAfter *string, f func(Object) error) error {
	if err := CheckDir(dir); err != nil {
		return err
	}
	in := s3.ListObjectsV2Input{Bucket: &b.bucket, Prefix: aws.String(b.prefix + dir), MaxKeys: &b.pageSize, StartAfter: startAfter}
	if !recursive {
		in.Delimiter = aws.String("/")
	}
	subdirs := map[string]bool{}
	for range listPagesMax {
		var page *s3.ListObjectsV2Output
		err := b.retry(ctx, "list", dir, func(ctx context.Context, a *attempt) (err error) {
			if page, err = b.client.ListObjectsV2(ctx, &in, a.use); err != nil {
				return err
			}
			return checkPage(page, aws.ToString(in.ContinuationToken))
		})
		if err != nil {
			return err
		}
		for _, o := range b.objectsOf(page, dir, subdirs) {
			if err := f(o); err != nil {
				return err
			}
		}
		if !aws.ToBool(page.IsTruncated) {
			return nil
		}
		in.StartAfter = nil // some servers prefer it to the token
		in.ContinuationToken = page.NextContinuationToken
	}
	return fmt.Errorf("list %s: the listing does not end", b.url(dir))
}

// checkPage keeps a bad reply from being taken for the end of a listing.
func checkPage(page *s3.ListObjectsV2Output, token string) error {
	if page.IsTruncated == nil && page.Name == nil {
		return final(nil, "the reply is not an S3 listing; check the endpoint")
	}
	if next := aws.ToString(page.NextContinuationToken); aws.ToBool(page.IsTruncated) && (next == "" || next == token) {
		return final(nil, "the server cannot continue the listing; it must support ListObjectsV2")
	}
	return nil
}

// objectsOf omits the markers that consoles create for folders, and subdirectories that an earlier page had.
func (b *s3Bucket) objectsOf(page *s3.ListObjectsV2Output, dir string, subdirs map[string]bool) []Object {
	var objects []Object
	for _, o := range page.Contents {
		if rest, ok := strings.CutPrefix(aws.ToString(o.Key), b.prefix+dir); ok && CheckName(dir+rest) == nil {
			objects = append(objects, Object{Name: dir + rest, Size: aws.ToInt64(o.Size), Modified: aws.ToTime(o.LastModified)})
		}
	}
	for _, p := range page.CommonPrefixes {
		if rest, ok := strings.CutPrefix(aws.ToString(p.Prefix), b.prefix+dir); ok && rest != "" && CheckDir(dir+rest) == nil && !subdirs[rest] {
			subdirs[rest] = true
			objects = append(objects, Object{Name: dir + rest})
		}
	}
	return objects
}

func (b *s3Bucket) Delete(ctx context.Context, name string) error {
	if err := CheckName(name); err != nil {
		return err
	}
	return b.retry(ctx, "delete", name, func(ctx context.Context, a *attempt) error {
		_, err := b.client.DeleteObject(ctx, &s3.DeleteObjectInput{Bucket: &b.bucket, Key: aws.String(b.prefix + name)}, a.use)
		if hasCode(err, "NoSuchKey") {
			return nil
		}
		return err
	})
}

func (b *s3Bucket) url(name string) string { return "s3://" + b.bucket + "/" + b.prefix + name }
