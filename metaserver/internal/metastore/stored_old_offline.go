package metastore

import (
	"context"
	"strconv"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdclient"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// CheckLevel returns level.ErrTooOld if the metadata below prefix is at a level below level.Oldest. An empty etcd is not too old.
func CheckLevel(ctx context.Context, etcd *etcdclient.Client, prefix string) error {
	format, err := readFormat(ctx, etcd, prefix)
	if err == nil && tooOld(format) {
		return level.ErrTooOld
	}
	return err
}

// RaiseToOldest sets a level below level.Oldest to that one, outside a term. The transaction has the condition only, which has to
// show that no term is in progress, and the further operation also. RaiseToOldest reports whether it has taken effect.
func RaiseToOldest(ctx context.Context, etcd *etcdclient.Client, prefix string, only clientv3.Cmp, also clientv3.Op) (bool, error) {
	format, err := readFormat(ctx, etcd, prefix)
	if err != nil || !tooOld(format) {
		return false, err
	}
	key := prefix + "/" + formatKey
	r, _, err := etcd.Commit(ctx, etcdclient.Txn{
		If:   []clientv3.Cmp{clientv3.Compare(clientv3.Value(key), "=", format), only},
		Then: []clientv3.Op{clientv3.OpPut(key, strconv.Itoa(int(level.Oldest))), also},
	})
	return err == nil && r.Succeeded, err
}

// readFormat returns the stored format, or "" if there is none.
func readFormat(ctx context.Context, etcd *etcdclient.Client, prefix string) (string, error) {
	r, err := etcd.Get(ctx, prefix+"/"+formatKey)
	if err != nil || len(r.Kvs) == 0 {
		return "", err
	}
	return string(r.Kvs[0].Value), nil
}

// tooOld reports whether a stored format is a level below level.Oldest.
func tooOld(format string) bool {
	v, err := strconv.Atoi(format)
	return err == nil && v > 0 && v < int(level.Oldest)
}
