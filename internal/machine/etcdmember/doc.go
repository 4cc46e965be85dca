// Package etcdmember runs the built-in etcd: either a single member (RunSingle), or a member that the cluster manages
// (Daemon). metaserver/DESIGN.md, "The built-in etcd", has the invariants.
//
// etcd itself uses only Unix sockets in a private directory. Its own TLS is not used, because enabling it needs a
// restart, and it cannot reject removed machines:
//
//	metaserver ───TLS──► port ──► run/socket ──► etcd ──► run/NAME.ashlar:0 ───TLS──► port of the member NAME
//	other member ─TLS──► port ──► run/peer ────► etcd
//
// The data directory of a managed member:
//
//	member/               etcd's data, and ashlar.json: the member's name and phase, and the addresses of the others
//	member/contacts.json  the counts that reveal a restored member (package etcdcontacts)
//	member/crash-N        the reports of the last consecutive crashes; an empty one is of a start without a crash
//	new/                  a member of a new cluster that is being prepared
//	new-cluster           empty; permits a daemon without a member to create the first cluster
//	removed-TIME/         a former member/, which is never used again
//	run/                  the sockets
package etcdmember
