package adminapi

import (
	"context"
	"errors"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/backup/repository"
)

// ErrKeyNeeded means that a location has a repository already, so a new key is of no use.
var ErrKeyNeeded = errors.New("the location has a repository already")

// BucketConfig returns the settings of a repository's bucket.
func BucketConfig(a *metav1.RepositoryAccess) bucket.Config {
	return bucket.Config{
		URL: a.GetUrl(), Endpoint: a.GetEndpoint(), Region: a.GetRegion(), Addressing: a.GetAddressing(), CAPEM: a.GetCaPem(),
		ProxySecret: a.GetProxySecret(), AccessKeyID: a.GetAccessKeyId(), AccessKeySecret: a.GetAccessKeySecret(),
	}
}

// RepositoryRemovalEffect says what the removal of a repository does to its backups. The metaserver does not ask about it.
func RepositoryRemovalEffect(r *metav1.Repository) string {
	if r.GetRecoveryKeyOpens() {
		return "the backups stay in " + r.GetUrl() + ", but the cluster forgets them. Restoring them then takes the key file or the recovery key."
	}
	return "the backups stay in " + r.GetUrl() + ", but the cluster forgets their key. Without your copy of the key file, they can never be restored."
}

// CheckNewRepository returns nil if the name of q is free, and its location is accessible and has no repository. It
// returns ErrKeyNeeded if the location has one. It changes nothing, and ignores the key of q.
func CheckNewRepository(ctx context.Context, admin metav1.AdminClient, q *metav1.AddRepositoryRequest) error {
	r, err := admin.ListRepositories(ctx, &metav1.ListRepositoriesRequest{})
	if err != nil {
		return err
	}
	for _, other := range r.GetRepositories() {
		if other.GetName() == q.GetName() {
			return status.Errorf(codes.AlreadyExists, "repository %s already exists, at %s: choose another name", other.GetName(), other.GetUrl())
		}
		if strings.TrimRight(other.GetUrl(), "/") == strings.TrimRight(q.GetAccess().GetUrl(), "/") && other.GetEndpoint() == q.GetAccess().GetEndpoint() {
			return status.Errorf(codes.AlreadyExists, "%s has already been added, as repository %s", other.GetUrl(), other.GetName())
		}
	}
	probe := proto.CloneOf(q)
	key := repository.NewKey()
	probe.Existing = true
	probe.Access.Key = key[:]
	switch _, err = admin.AddRepository(ctx, probe); status.Code(err) {
	case codes.NotFound:
		return nil
	case codes.AlreadyExists:
		return ErrKeyNeeded
	case codes.OK:
		return errors.New("the cluster has accepted a random key for an existing repository")
	}
	return err
}

// CreateRepository adds a repository with a new key, for which CheckNewRepository has returned nil. After an error,
// keyUsed reports whether the repository may have been created nevertheless.
func CreateRepository(ctx context.Context, admin metav1.AdminClient, q *metav1.AddRepositoryRequest) (_ *metav1.Repository, keyUsed bool, _ error) {
	r, err := admin.AddRepository(ctx, q)
	if err == nil || OutcomeUnknown(err) {
		return r, true, err
	}
	probe := proto.CloneOf(q)
	probe.Existing = true
	r, again := admin.AddRepository(ctx, probe)
	if again == nil {
		r.Created = true
		return r, true, nil
	}
	return nil, status.Code(again) != codes.NotFound, err
}

// OutcomeUnknown reports whether a call that has failed with err may have taken effect.
func OutcomeUnknown(err error) bool {
	code := status.Code(err)
	return code == codes.DeadlineExceeded || code == codes.Canceled || code == codes.Unavailable
}
