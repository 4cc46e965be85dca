package bucket

import (
	"context"
	"net/http"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/aws/aws-sdk-go-v2/service/s3"
)

// signer removes two additions of the SDK that S3 does not need:
//
//   - Accept-Encoding is not signed. Google Cloud Storage and proxies such as Cloudflare rewrite that header before the
//     signature is checked.
//   - The parameter x-id, which repeats the name of the operation, is not sent. Several servers reject it.
type signer struct{ s3.HTTPSignerV4 }

// withSigner is an option of s3.New that wraps the SDK's signer.
func withSigner(o *s3.Options) { o.HTTPSignerV4 = signer{o.HTTPSignerV4} }

// SignHTTP implements s3.HTTPSignerV4.
func (s signer) SignHTTP(ctx context.Context, credentials aws.Credentials, r *http.Request, payloadHash, service, region string,
	at time.Time, options ...func(*v4.SignerOptions),
) error {
	query := r.URL.Query()
	query.Del("x-id")
	r.URL.RawQuery = query.Encode()
	r.Header.Del("Accept-Encoding")
	err := s.HTTPSignerV4.SignHTTP(ctx, credentials, r, payloadHash, service, region, at, options...)
	r.Header.Set("Accept-Encoding", "identity")
	return err
}
