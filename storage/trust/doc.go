// Package trust authenticates and authorizes callers. A machine identifies itself with a certificate from the cluster's
// certificate authority, which lists the machine's roles. The permission table in rights.go says who may call each
// method and operation.
//
// A daemon has an Identity, which reads the files that "ashlar machine join" wrote:
//
//	machine.pem     the machine's certificate, the chain of its authority, and its private key
//	trust.json      the last state received from a metaserver: authorities, removed machines, settings
//	addresses.json  the addresses of the metaservers, the etcd members and the machines
//	seal.key        the key for secrets in etcd, on metaservers only
//	seal-keys.json  that key with the earlier and the pending ones, once the cluster has begun to replace it
//	request.json    the request of the last join, so that an interrupted join can be retried
//	etcd-ADDRESS    empty; a metaserver has seen an etcd with a certificate at that address
//	private         empty; only the daemons' own user may call without a certificate or token (MakePrivate)
//
// Without these files the Identity has no certificate, and all connections are plaintext, as in an open cluster.
//
// Rules:
//
//  1. A caller with an invalid certificate is refused, even if the cluster accepts callers without one.
//  2. A machine with a certificate uses TLS. It falls back to plaintext only if the peer does not support TLS, and only
//     until the cluster is closed.
//  3. A connection is closed when a new state would treat it differently (known.ends), so a stream needs to be checked
//     only once.
//  4. A wrong clock does not stop I/O. A machine checks expiry only while its own certificate looks fresh
//     (known.judge), and not during the state's grace period.
//  5. A daemon accepts a state or addresses only from a metaserver that has presented its certificate.
//  6. Each authority signs its successor, so a user's context still recognizes the cluster after a rotation
//     (known.judgeServer).
//  7. A stored address is only a hint. Whoever responds there has to present a certificate of the cluster, even in a
//     mixed cluster (DialTLS).
//  8. An older list of addresses does not replace a newer one (MergeAddresses).
package trust
