// Package topology tracks the nodes of the cluster and their health: chunkservers (pool → zone → server →
// chunkserver), copysets and gateways. A copyset is a raft group with a replica on each of several chunkservers.
// Records are stored in etcd; the reports in heartbeats are kept in memory only. Each part is a type with its own state
// and records:
//
//	Chunkservers   table "chunkserver"  key ID      ChunkserverRecord
//	               table "directory"    key ID/100  the last known states of 100 data directories
//	               table "removal"      key ID      tombstone of a removed chunkserver
//	Copysets       table "copyset"      key ID      placement.Copyset
//	Gateways       table "gateway"      key ID      GatewayRecord
//	Pools          table "pool"         key name    Pool
//	Salvages       table "salvage"      key "state" the lost chunkservers, and the salvage in progress
//	               table "survivor"     key ID      placement.SalvageOrder of a copyset that is being salvaged
//	               table "retired"      key ID      tombstone of a retired copyset
//	planner        table "balance"      key "pools" the pools being rebalanced; it starts what package placement decides
//
// The table "cluster" holds the cluster's 16-byte id under the key "id"; it is created once. The table "ids" holds the
// next free ids under the key "topology"; an id is never reused. Ids in keys are 16 hexadecimal digits.
// The table "setting" holds the settings of the cluster that daemons need not know (settings.go).
//
//	Heartbeat ──► reports ──► (Tick) placement.Advance ──► etcd ──► memory ──► placement.Orders ──► next reply
//
// The package also detects copied data directories (datadir.go), estimates clock skew (clockskew.go), and probes
// chunkservers at their registered addresses (reachability.go, presence.go). For pairs, it collects the evidence for package
// takeover (takeovers_evidence.go), and sends the orders that follow (takeovers_orders.go).
//
// # Locking
//
// All parts share one metastore.Writer, which serializes updates and provides the lock. Reports modify memory under the
// lock alone, so an update must take the lock to read them.
package topology
