// Package setback tests the metaserver's fencing numbers against the fences of copysets, while etcd is restored to
// earlier states at arbitrary times. It contains only tests. They run a metaserver, etcd, chunkservers that only send
// reports, and the replicated state of real copysets.
package setback
