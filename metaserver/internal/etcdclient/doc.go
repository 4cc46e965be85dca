// Package etcdclient connects the metaserver to etcd. A Client sends calls and fails over between the members of etcd, with
// TLS (connect.go) and authentication (login.go). It follows the membership of the built-in etcd (follow.go). A Maintainer
// compacts and defragments etcd and tracks how full it is (maintenance.go).
//
// etcd's own client spreads its calls over all members. A member that hangs keeps its share until the connection is dropped,
// which takes at least 12 s. A Client has a connection to each member and stays with the last one that responded:
//
//	call ──► member that responded last ──► response, or a rejection
//	            └ no response within attemptMax, or a transient error ──► also the next member
//
// The first response to any attempt counts, so a slow etcd delays a call but never fails it. An attempt without a
// response may have taken effect, or may do so later. Read and Write retry; Once and All leave that to their callers.
package etcdclient
