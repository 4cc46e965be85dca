package bucket

import (
	"context"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
)

// EnableVersioning makes an S3 bucket keep the versions of its objects.
func EnableVersioning(t *testing.T, b Bucket) {
	s := b.(*s3Bucket)
	in := &s3.PutBucketVersioningInput{Bucket: &s.bucket, VersioningConfiguration: &types.VersioningConfiguration{Status: types.BucketVersioningStatusEnabled}}
	err := s.retry(t.Context(), "configure", "", func(ctx context.Context, a *attempt) error {
		_, err := s.client.PutBucketVersioning(ctx, in, a.use)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
