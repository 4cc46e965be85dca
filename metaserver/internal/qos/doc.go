// Package qos defines the I/O limit of a volume, and divides it between the gateways that enforce it. It has no clock and
// does no I/O.
//
// A limit has two rates, commands and bytes, which are divided independently. A share is a fraction of a rate. Each
// gateway reports every second what it holds and has used, and the response has its new shares.
//
// # Invariants
//
//  1. A share grows only by what the other gateways do not hold. The sum exceeds 1 only if a gateway holds a share that
//     it was not given: its initial one, or an old one after a lost response or a silence. The next report of each of
//     the other gateways corrects that.
//  2. A gateway holds its share until it omits the volume, or has not reported for silenceMax.
//  3. No share grows with a gateway's first report, or during the first silenceMax of a term. The table starts empty, and
//     learns the shares from the reports.
//  4. Every gateway with a session is due a share, even if it is idle. Under contention the shares are max-min fair.
//  5. Saved tokens are moved, never created: a gateway receives only what others have returned, and each token once.
package qos
