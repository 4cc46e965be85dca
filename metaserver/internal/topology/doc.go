// Package topology keeps the members of the cluster: chunkservers (pool → zone → server → chunkserver), copysets and
// gateways. A copyset is a raft group with a replica on each of several chunkservers. Records are in etcd; reports
// from heartbeats are in memory only. Each part is a type with its own state and records:
//
//	Chunkservers   table "chunkserver"  key ID      ChunkserverRecord
//	               table "directory"    key ID/100  the last known states of 100 data directories
//	               table "removal"      key ID      removal, of a chunkserver that was removed
//	Copysets       table "copyset"      key ID      schedule.Copyset
//	Gateways       table "gateway"      key ID      GatewayRecord
//	planner        no table                         begins changes of copysets, as package placement decides
//
// The table "cluster" has the cluster's 16-byte id under the key "id", made once. The table "ids" has the next free ids
// under the key "topology"; an id is never given twice. Keys are 16 hexadecimal digits.
//
//	Heartbeat ──► reports ──► (Tick) schedule.Advance ──► etcd ──► memory ──► schedule.Orders ──► next reply
//
// # Locking
//
// All parts share one metastore.Writer, with its turn and its lock. Reports change memory under the lock alone. So a
// change of records takes the lock to read them.
package topology
