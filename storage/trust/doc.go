// Package trust decides on the callers that a cluster takes. A machine shows itself by a certificate of the cluster's
// authority. The certificate names the roles of the machine. A table (rights.go) has the callers of each method and
// operation.
//
// A daemon has an Identity, which reads the files that "ashlar machine join" wrote:
//
//	machine.pem   the certificate of the machine, the lineage of its authority, and its private key
//	trust.json    the state that metaservers told last: authorities, removed machines, settings
//	seal.key      the key for secrets in etcd, on metaservers only
//	request.json  the request of the last join, so that an interrupted join can be repeated
//	etcd-ADDRESS  empty; a metaserver has met an etcd with a certificate there
//
// Without these files the Identity has no certificate: all connections are in the clear, as in an open cluster.
//
// Rules:
//
//  1. A caller whose certificate does not count is refused, also in a cluster that takes callers without one.
//  2. A machine with a certificate speaks TLS. It goes on in the clear only if the other end can not, and only until
//     the cluster is closed.
//  3. A connection ends when a new state would judge it otherwise (known.ends). So a stream is judged once.
//  4. A wrong clock does not stop I/O. A machine judges expiry only while its own certificate looks fresh
//     (known.judge), and not within a grace period of the state.
//  5. A daemon takes a state only from a metaserver that has shown its certificate.
//  6. Each authority signs its successor. So a user's context finds the cluster after a rotation (known.judgeServer).
package trust
