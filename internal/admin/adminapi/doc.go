// Package adminapi provides the HTTP server and client of the admin API, and the client-side operations that the
// command line and the console share.
//
// The HTTP API is the unary form of the Connect protocol:
//
//	POST /ashlar.meta.v1.Admin/METHOD      the request as application/json or application/proto
//	Authorization: Bearer TOKEN            the token from "ashlar user create"
//
// The response has the encoding of the request, or a status other than 200 and {"code": …, "message": …}. The console
// serves the API with NewHandler, and the command line calls it with Dial. Streams and the calls that daemons make are
// not forwarded.
//
// A binding gives a host access to a volume. It consists of a dedicated target, in which the volume is LUN 0, and an
// access list entry for the host. The target is named after the volume's NAA, which does not change when the volume is
// renamed; see Bind. Package hostscript has the commands that attach it on the host.
package adminapi
