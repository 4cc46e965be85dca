package buckettest

import (
	"context"
	"crypto/rand"
	"os"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
)

// StartLockedServer is like StartServer, but creates a bucket with object lock, which keeps each version for a day in
// compliance mode. On the server in ServerVariable, that bucket cannot be removed before then.
func StartLockedServer(t testing.TB) *Server {
	t.Helper()
	var s *Server
	if os.Getenv(ServerVariable) != "" {
		s = StartServer(t)
	} else {
		s = startLocal(t, "VGW_VERSIONING_DIR="+t.TempDir())
	}
	s.Bucket = "locked-" + strings.ToLower(rand.Text()[:12])
	client := s.client()
	_, err := client.CreateBucket(t.Context(), &s3.CreateBucketInput{Bucket: &s.Bucket, ObjectLockEnabledForBucket: aws.Bool(true)})
	if err != nil {
		t.Fatal(err)
	}
	lock := &types.ObjectLockConfiguration{
		ObjectLockEnabled: types.ObjectLockEnabledEnabled,
		Rule:              &types.ObjectLockRule{DefaultRetention: &types.DefaultRetention{Mode: types.ObjectLockRetentionModeCompliance, Days: aws.Int32(1)}},
	}
	_, err = client.PutObjectLockConfiguration(t.Context(), &s3.PutObjectLockConfigurationInput{Bucket: &s.Bucket, ObjectLockConfiguration: lock})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// client returns a client for the requests that Ashlar never sends.
func (s *Server) client() *s3.Client {
	credentials := func(context.Context) (aws.Credentials, error) {
		return aws.Credentials{AccessKeyID: s.AccessKeyID, SecretAccessKey: s.AccessKeySecret}, nil
	}
	return s3.New(s3.Options{BaseEndpoint: &s.Endpoint, Region: s.Region, UsePathStyle: true, Credentials: aws.CredentialsProviderFunc(credentials)})
}
