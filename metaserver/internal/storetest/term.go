package storetest

import (
	"crypto/rand"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdclient"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// Prefix begins the keys of a cluster with the default name.
const Prefix = "/ashlar/main"

// NewTerm returns the real store of a new term, without an election. The caller stops using that of the previous term.
func NewTerm(t testing.TB, etcd *clientv3.Client) *metastore.Store {
	t.Helper()
	key := "/terms/" + rand.Text()
	put, err := etcd.Put(t.Context(), key, "")
	if err != nil {
		t.Fatal(err)
	}
	store, err := metastore.Open(t.Context(), metastore.Options{
		Etcd: etcdclient.Of(etcd), Prefix: Prefix, ElectionKey: key, Revision: put.Header.Revision, Valid: func() bool { return true },
	})
	if err != nil {
		t.Fatal(err)
	}
	return store
}
