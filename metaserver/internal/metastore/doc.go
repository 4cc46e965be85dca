// Package metastore stores the cluster's metadata in etcd. Every write is fenced by the election key, so if two
// metaservers both believe that they are active, only one can write.
//
// All keys of a cluster share one prefix:
//
//	PREFIX/election/TERM      the candidates of the election (package election)
//	PREFIX/format             the format version, which is the cluster's feature level, in decimal; one above Format is rejected
//	PREFIX/txn                the number of the last transaction, in decimal
//	PREFIX/request/N          a record with the name and digest of one of the last 1000 calls that changed something
//	PREFIX/TABLE/KEY          a record
//
//	record   byte 0   encoding version, 1
//	         byte 1…  JSON; unknown fields are ignored, and missing ones are zero
//
// A batch of changes is one etcd transaction:
//
//	If    CreateRevision(own election key) == revision      the fence: no other metaserver has been elected since
//	      Value(PREFIX/txn) == n                             this writer's last number: a retry cannot take effect twice
//	Then  Put(PREFIX/txn, n+1), the batch's puts and deletes
//	Else  Get(own election key), Get(PREFIX/txn)
//
// The number shows whether an attempt without a response took effect: if so, PREFIX/txn holds n+1. If that cannot be
// determined in time, Commit returns ErrUnknown and its caller must step down. The fence of the next active metaserver
// stops attempts that are still in flight.
//
// A change that etcd rejects has no effect, and Commit returns a RefusedError. If an earlier attempt got no response,
// an empty transaction first sets the number to n+2, after which no attempt can take effect. The number therefore
// occasionally increases by two.
//
// A client that gets no response may retry its call. If the call has a name (Store.Attempt), the name and a digest of
// the call are written with its batch. No other batch with the same name and digest takes effect, under this metaserver
// or a later one.
//
// Packages that keep records in memory change them through a Writer, which stores a change and then applies it.
package metastore
