// Package sessionstate has the messages in which a gateway hands its iSCSI sessions over to the next binary.
//
// Neighbouring releases exchange these messages in both directions. A field's number and meaning therefore never
// change. A new field must be safe for an older reader to ignore, and its zero value must mean what an older writer did.
package sessionstate
