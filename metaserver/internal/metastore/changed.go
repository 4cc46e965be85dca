package metastore

import (
	"bytes"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// Restates declares that the records in the batch so far mean the same as those that they replace, although their bytes differ.
// They are stored, but the caller is not told of a change.
func (b *Batch) Restates() {
	for i := range b.ops {
		b.ops[i].restated = true
	}
}

// differs reports whether a committed batch has changed a record. r has the previous records. Without them, as after a retry,
// the batch counts as a change. The records of the call itself and of the next free ids do not count.
func (b *Batch) differs(r *clientv3.TxnResponse) bool {
	if !r.Succeeded || len(r.Responses) != len(b.ops)+1 {
		return true
	}
	for i, c := range b.ops {
		result := r.Responses[i+1] // the first is for the number of the transaction
		switch table, _, _ := strings.Cut(c.key, "/"); {
		case c.restated || table == requestTable || table == auditTable || table == idsTable:
		case c.record == nil:
			if result.GetResponseDeleteRange().GetDeleted() > 0 {
				return true
			}
		case !bytes.Equal(result.GetResponsePut().GetPrevKv().GetValue(), c.record):
			return true
		}
	}
	return false
}
