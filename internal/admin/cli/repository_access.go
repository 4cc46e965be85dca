package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/backup/repository"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/storage/awaited"
)

// credentialsHelp describes where S3 credentials come from.
const credentialsHelp = `S3 credentials are read from --credentials-file, which may be in the format of
~/.aws/credentials or have the lines AWS_ACCESS_KEY_ID=... and
AWS_SECRET_ACCESS_KEY=..., or else from these two environment variables. An
endpoint and a region in the file apply unless you specify them as flags.`

// accessFlags are the flags that say how to reach and decrypt a repository. Secrets are only read from files and the
// environment.
type accessFlags struct {
	url, endpoint, region, addressing string
	credentialsFile, profile          string
	caFile, proxyFile, keyFile        string
	c                                 *cobra.Command
	// inFile is what settings has found in the credentials file.
	inFile bucket.Credentials
}

// addBucket adds the flags for an S3 server.
func (a *accessFlags) addBucket(c *cobra.Command) {
	a.c = c
	f := c.Flags()
	f.StringVar(&a.endpoint, "endpoint", "", "`URL` of the S3 server, if it is not Amazon S3")
	f.StringVar(&a.region, "region", "", "S3 `REGION` (us-east-1 unless set)")
	f.StringVar(&a.addressing, "addressing", "", "S3 addressing `STYLE`, path or virtual-host (path with an endpoint, unless set)")
	f.StringVar(&a.credentialsFile, "credentials-file", "", "read the S3 access key and its secret from `FILE`, or from stdin for -")
	f.StringVar(&a.profile, "profile", "", "use the profile `NAME` of the credentials file")
	f.StringVar(&a.caFile, "ca-file", "", "also trust the certificate authority in the PEM `FILE`")
	f.StringVar(&a.proxyFile, "proxy-file", "", "read the URL of an HTTP proxy from `FILE`")
}

// add adds the flags for an S3 server, and --key-file.
func (a *accessFlags) add(c *cobra.Command) {
	a.addBucket(c)
	c.Flags().StringVar(&a.keyFile, "key-file", "", "read the repository's encryption key, or the recovery key of a cluster that has written to it, from `FILE`, or from stdin for -")
}

// addURL adds --repository-url.
func (a *accessFlags) addURL(c *cobra.Command) {
	c.Flags().StringVar(&a.url, "repository-url", "", "read the repository at `URL` without a cluster: s3://BUCKET/PREFIX or a directory")
}

// settings returns what the flags specify, without the key. It ignores the environment, and the server that the
// credentials file names.
func (a *accessFlags) settings(ctx context.Context) (_ *metav1.RepositoryAccess, err error) {
	out := &metav1.RepositoryAccess{Endpoint: a.endpoint, Region: a.region, Addressing: a.addressing}
	if out.Url, err = repositoryURL(a.url); err != nil {
		return nil, err
	}
	if strings.Count(fmt.Sprintf("<%s><%s><%s><%s>", a.credentialsFile, a.caFile, a.proxyFile, a.keyFile), "<->") > 1 {
		return nil, errors.New("only one file can be read from stdin")
	}
	if a.caFile != "" {
		if out.CaPem, err = a.readFile(ctx, "--ca-file", a.caFile); err != nil {
			return nil, err
		}
		out.CaPem = format.ToUTF8(out.GetCaPem())
	}
	if out.ProxySecret, err = readSecret(ctx, "--proxy-file", a.proxyFile); err != nil {
		return nil, err
	}
	if a.credentialsFile == "" {
		if a.profile != "" {
			return nil, errors.New("--profile requires --credentials-file, such as ~/.aws/credentials")
		}
		return out, nil
	}
	text, err := a.readFile(ctx, "--credentials-file", a.credentialsFile)
	if err != nil {
		return nil, err
	}
	a.inFile, err = bucket.ParseCredentials(text, a.profile)
	if err != nil {
		return nil, fmt.Errorf("--credentials-file %s: %w", a.credentialsFile, err)
	}
	out.AccessKeyId = a.inFile.AccessKeyID
	out.AccessKeySecret = a.inFile.AccessKeySecret
	return out, nil
}

// access returns complete and valid settings, without the key. For S3, the credentials file and the AWS environment
// variables replace missing flags.
func (a *accessFlags) access(ctx context.Context) (*metav1.RepositoryAccess, error) {
	out, err := a.settings(ctx)
	if err != nil {
		return nil, err
	}
	if strings.HasPrefix(out.GetUrl(), "s3://") {
		if err := a.chooseServer(out); err != nil {
			return nil, err
		}
		if a.credentialsFile == "" {
			out.AccessKeyId = os.Getenv("AWS_ACCESS_KEY_ID")
			out.AccessKeySecret = os.Getenv("AWS_SECRET_ACCESS_KEY")
			if out.GetAccessKeyId() == "" || out.GetAccessKeySecret() == "" {
				return nil, errors.New("an S3 bucket needs credentials: specify --credentials-file FILE, or set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
			}
			if os.Getenv("AWS_SESSION_TOKEN") != "" {
				return nil, errors.New("the environment has temporary credentials (AWS_SESSION_TOKEN), which expire: specify a permanent access key with --credentials-file FILE")
			}
		}
	}
	return out, adminapi.BucketConfig(out).Validate()
}

// chooseServer sets the endpoint and the region. An access key belongs to one server, so the endpoint in its file
// overrides the environment, and brings its region along.
func (a *accessFlags) chooseServer(out *metav1.RepositoryAccess) error {
	out.Endpoint = cmp.Or(a.endpoint, a.inFile.Endpoint, os.Getenv("AWS_ENDPOINT_URL_S3"), os.Getenv("AWS_ENDPOINT_URL"))
	if out.GetEndpoint() == "" && a.inFile.EndpointErr != nil {
		return fmt.Errorf("--credentials-file %s: %w: specify the server with --endpoint URL", a.credentialsFile, a.inFile.EndpointErr)
	}
	fromEnvironment := cmp.Or(os.Getenv("AWS_REGION"), os.Getenv("AWS_DEFAULT_REGION"))
	switch a.inFile.Endpoint {
	case "":
		out.Region = cmp.Or(a.region, fromEnvironment, a.inFile.Region)
	case strings.TrimRight(out.GetEndpoint(), "/"):
		out.Region = cmp.Or(a.region, a.inFile.Region, fromEnvironment)
	default: // the file describes another server
		out.Region = cmp.Or(a.region, fromEnvironment)
	}
	return nil
}

// setKey sets the key in some settings, or the secrets of a recovery key, from --key-file.
func (a *accessFlags) setKey(ctx context.Context, to *metav1.RepositoryAccess) error {
	if a.keyFile == "" {
		return errors.New("the repository's key is missing: specify --key-file FILE, the file that ashlar repository add has written, or the cluster's recovery key")
	}
	text, err := a.readFile(ctx, "--key-file", a.keyFile)
	if err != nil {
		return err
	}
	if to.Key, to.RecoverySecrets, err = repository.ParseAnyKey(text); err != nil {
		return fmt.Errorf("--key-file %s: %w", a.keyFile, err)
	}
	return nil
}

// open returns the bucket and the key of a repository that this program reads itself.
func (a *accessFlags) open(ctx context.Context) (bucket.Bucket, repository.Key, error) {
	access, err := a.access(ctx)
	if err != nil {
		return nil, repository.Key{}, err
	}
	if err := a.setKey(ctx, access); err != nil {
		return nil, repository.Key{}, err
	}
	b, err := bucket.Open(adminapi.BucketConfig(access))
	if err != nil {
		return nil, repository.Key{}, err
	}
	key, err := repository.KeyOf(ctx, b, access.GetKey(), access.GetRecoverySecrets())
	return b, key, err
}

// readFile reads a small file, or stdin for "-".
func (a *accessFlags) readFile(ctx context.Context, flag, name string) ([]byte, error) {
	if name == "-" {
		defer awaited.On(ctx, awaited.Named("input on stdin ("+flag+" -)"))()
	}
	text, err := readInput(name, a.c.InOrStdin(), format.SmallFileMax)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", flag, err)
	}
	return text, nil
}

// repositoryURL makes the path of a directory absolute, and leaves a URL as it is.
func repositoryURL(location string) (string, error) {
	location = strings.TrimPrefix(location, "file://")
	first, _, _ := strings.Cut(location, "/")
	switch {
	case location == "" || strings.Contains(location, "://"):
		return location, nil
	case strings.Contains(first, ":"): // such as s3:bucket or server:/export
		return "", errors.New("the location must be s3://BUCKET/PREFIX or a directory; mount a network share first, and specify a directory in it")
	case strings.HasPrefix(first, "~"):
		return "", fmt.Errorf("the shell has not expanded the ~ in %q: specify the full path", location)
	}
	return filepath.Abs(location)
}

// directCommand is the form of a command that reads a repository without a cluster.
type directCommand func(ctx context.Context, inv *invocation, c *cobra.Command, b bucket.Bucket, key repository.Key, args []string) error

// withoutCluster adds --repository-url and the access flags to c. With them, c runs f and does not connect to a cluster.
func withoutCluster(c *cobra.Command, f directCommand) *cobra.Command {
	a := &accessFlags{}
	inCluster := c.RunE
	a.add(c)
	a.addURL(c)
	c.RunE = func(c *cobra.Command, args []string) error {
		if !c.Flag("repository-url").Changed {
			for _, name := range []string{"endpoint", "region", "addressing", "credentials-file", "profile", "ca-file", "proxy-file", "key-file"} {
				if c.Flag(name).Changed {
					return fmt.Errorf("--%s requires --repository-url: a cluster uses the settings from ashlar repository add", name)
				}
			}
			return inCluster(c, args)
		}
		if c.Flag("repository").Changed {
			return errors.New("--repository and --repository-url both select the repository: specify only one")
		}
		timeout, err := c.Flags().GetDuration("timeout")
		if err != nil {
			return err
		}
		common := &commonFlags{output: c.Flag("output").Value.String(), timeout: timeout}
		return common.run(c, args, func(ctx context.Context, inv *invocation, args []string) error {
			b, key, err := a.open(ctx)
			if err != nil {
				return err
			}
			return f(ctx, inv, c, b, key, args)
		})
	}
	return c
}
