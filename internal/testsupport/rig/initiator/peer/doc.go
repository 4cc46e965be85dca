// Package peer provides the helpers of packages checks and hostile. A Peer is a wire.Host that fails the check when
// the target violates the protocol. A Target describes the target under test.
//
// A check is a named function of a Target, so the same check runs against an in-process target, a cluster, or any
// target named in the environment.
package peer
