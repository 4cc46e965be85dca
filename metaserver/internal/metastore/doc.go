// Package metastore keeps the cluster's records in etcd. Every write is fenced by the election key: of two
// metaservers that both believe they are active only one can write.
//
// All keys lie below one prefix per cluster:
//
//	PREFIX/election/TERM      the candidates of the election (package election)
//	PREFIX/format             the version of all records, which is the cluster's level, decimal; a newer one than Format is refused
//	PREFIX/txn                the number of the last transaction, decimal
//	PREFIX/request/N          name and digest of one of the last 1000 calls that changed something, a record
//	PREFIX/TABLE/KEY          a record
//
//	record   byte 0   version of the encoding, 1
//	         byte 1…  JSON; a field that a reader does not know is ignored, one that is missing is zero
//
// A batch of changes is one etcd transaction:
//
//	If    CreateRevision(own election key) == revision      the fence: no other metaserver was elected since
//	      Value(PREFIX/txn) == n                             this writer's last one: a repeated attempt can not take effect twice
//	Then  Put(PREFIX/txn, n+1), the batch's puts and deletes
//	Else  Get(own election key), Get(PREFIX/txn)
//
// The number shows whether an attempt without an answer took effect: then PREFIX/txn holds n+1. If that can not be
// found out in time, Commit returns ErrUnknown. Its caller must stop being active. The fence of the next active
// metaserver stops attempts that are still on their way.
//
// A change that etcd refuses has no effect, and Commit returns a RefusedError. If an earlier attempt had no answer,
// an empty transaction takes the number n+2. After that none of the attempts can take effect. So numbers rise, by two
// now and then.
//
// A caller that gets no answer may retry its call. If the call has a name (Store.Attempt), the name and a digest of
// the call are written with its batch. No other batch with both takes effect, under this metaserver or a later one.
//
// Packages with records in memory change them through a Writer, which stores a change and then applies it.
package metastore
