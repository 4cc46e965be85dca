// Package metaclient is the metaserver client, used by the gateway, the chunkserver and the command line.
//
// One metaserver is active. A standby rejects calls with FAILED_PRECONDITION and a NotActive detail that names the
// active one. A Client keeps a connection to each address that it was given or has learned, and remembers which one
// responded last. It retries until the call's context is done:
//
//	call ──► address that responded last ──► response
//	            │ NotActive{active}: try that one          (immediately, at most hopsMax times in a row)
//	            │ NotActive{}, unavailable, no response    (next address, after 50 ms … 1 s, with jitter)
//	            └ any other error: returned as is
//
// Each response of the active metaserver lists all metaservers, so a running client follows them when they move. The
// list replaces the previous one, and is ignored if it arrives in plaintext at a client that knows a certificate
// authority. With Options.Stored, the client also uses the addresses in its machine's identity directory. The first
// call goes to the first address that accepts a connection.
//
// A hung metaserver is abandoned as soon as another one is active. A call that has waited for a second probes the
// others twice a second. When one of them responds as active, all waiting calls and the exports stream move to it.
// A slow metaserver is not abandoned: a call stays with it for as long as it responds to anything as the active one.
//
// Reservation calls may wait for copysets for as long as their callers do. They are retried at the same address until
// another one responds, and their number is limited so that they do not starve other calls on the connection.
//
// A call can report what it is waiting for (see package awaited). The current metaserver supplies the description. If
// it does not respond, the client lists the unresponsive metaservers and the reasons.
//
// Every call carries the gRPC metadata "ashlar-protocol" (see Protocol) and "ashlar-request", a unique id that is the
// same for all retries. A retried creation whose response was lost is therefore not rejected as a duplicate.
package metaclient
