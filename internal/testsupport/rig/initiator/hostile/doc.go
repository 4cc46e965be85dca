// Package hostile has a check for each class of bugs known from other iSCSI targets. A check sets up as much of a
// session as it needs over a real socket, and sends the input that triggers the bug. The target must reject or
// survive it. The calling test is responsible for checking the effect on other initiators, and on the target's memory
// and goroutines.
//
//	text.go      keys and values that are too long, too many, unterminated or endless; CHAP values; idle logins
//	lengths.go   declared lengths that differ from the real ones, boundary lengths, garbage; connections closed at any point
//	commands.go  other initiators' logical units, reservations with false lengths, buffers, all operation codes
package hostile
