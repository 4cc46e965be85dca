package metaserver_test

import (
	"context"
	"encoding/base64"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs/jobstest"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

func offsiteRequest() *metav1.AddRepositoryRequest {
	return &metav1.AddRepositoryRequest{Name: "offsite", Access: &metav1.RepositoryAccess{
		Url: "s3://bucket/prefix", AccessKeyId: "find-the-user", AccessKeySecret: "find-the-secret", ProxySecret: "http://u:find-the-password@proxy.example.com",
		Key: []byte("find-the-key-of-thirty-two-bytes"),
	}}
}

// A worker that needs longer than one attempt of the call is asked only once. Neither the secrets nor the bookkeeping
// reach the audit log.
func TestAddRepository(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := oneDisk(t)
		admin := c.Admin
		var repositories jobstest.Repositories
		var opened atomic.Int32
		const attempt = 300 * time.Millisecond
		t.Cleanup(jobstest.Start(t.Context(), c.Client.Node(), "w", func(ctx context.Context, a *metav1.Assignment) (*metav1.WorkResult, *metav1.WorkFailure) {
			if a.GetSpec().GetOpen().GetCreate() {
				opened.Add(1)
				time.Sleep(2 * attempt)
			}
			return repositories.Do(ctx, a)
		}))
		impatient := must(metaclient.Dial([]string{c.meta.Address}, metaclient.Options{AttemptTimeout: attempt}))(t)
		t.Cleanup(func() { _ = impatient.Close() })

		q := offsiteRequest()
		q.Existing = true
		_, err := admin.AddRepository(t.Context(), q)
		wantCode(t, err, codes.NotFound, "no repository")
		if r := must(impatient.Admin().AddRepository(t.Context(), offsiteRequest()))(t); !r.GetCreated() || opened.Load() != 1 {
			t.Errorf("after %d questions: %v", opened.Load(), r)
		}
		eventually(t, "the repository has the metadata", func() bool {
			return must(admin.ListRepositories(t.Context(), &metav1.ListRepositoriesRequest{}))(t).GetRepositories()[0].GetMetadataUnixMs() > 0
		})
		audit := auditOf(t, c.Client.Trust(), "")
		if len(audit) != 1 || !strings.Contains(audit[0], "s3://bucket/prefix") {
			t.Errorf("the audit log: %q", audit)
		}
		stored := fmt.Sprint(audit)
		for _, kv := range must(etcdClient(t).Get(t.Context(), prefix, clientv3.WithPrefix()))(t).Kvs {
			stored += string(kv.Value)
		}
		if strings.Contains(stored, "find-the") || strings.Contains(stored, base64.StdEncoding.EncodeToString(q.GetAccess().GetKey())) {
			t.Errorf("a secret is in %s", stored)
		}
	})
}

func TestWaitingCallsEndWithTheTerm(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Config{Open: true})
		conn := plain(t, c.meta.Address)
		ended := make(chan error, 2)
		ctx := metadata.AppendToOutgoingContext(t.Context(), metaclient.ProtocolKey, metaclient.Protocol)
		go func() { // the worker has no room, so the question stays open
			for {
				q := &metav1.ClaimWorkRequest{Worker: &metav1.WorkerIdentity{Name: "w", Level: uint32(level.Newest)}}
				if _, err := metav1.NewNodeClient(conn).ClaimWork(ctx, q); err != nil {
					ended <- err
					return
				}
			}
		}()
		go func() {
			_, err := metav1.NewAdminClient(conn).AddRepository(metadata.AppendToOutgoingContext(ctx, metaclient.RequestKey, "call"), offsiteRequest())
			ended <- err
		}()
		admin := dial(t, c.meta.Address).Admin()
		eventually(t, "both calls wait", func() bool {
			return must(admin.ShowAwaited(t.Context(), &metav1.ShowAwaitedRequest{Request: "call"}))(t).GetAwaited() == "repository offsite" &&
				len(must(admin.ListWorkers(t.Context(), &metav1.ListWorkersRequest{}))(t).GetWorkers()) == 1
		})
		c.meta.Stop()
		for range 2 { // a call that outlasted the term would have lost its connection instead
			wantCode(t, <-ended, codes.FailedPrecondition, "not active")
		}
	})
}
