// Package login implements the target's side of the iSCSI login phase of one connection (RFC 7143 section 6.3). It
// also has the text negotiation (sections 6.1, 6.2 and 13) of the login and the full feature phase. It does no I/O:
// it receives and returns PDUs, and has no goroutine, socket, file or clock. Its Env answers questions about
// targets and sessions. The caller limits the time and the number of logins.
//
// The data segment of a login or text PDU is a list of pairs, each ended by a zero byte. With the C bit set, the
// list goes on in the next PDU; it may be cut anywhere:
//
//	InitiatorName=iqn.1994-05.com.example:host<0>SessionType=Normal<0>AuthMethod=CHAP,None<0>
//
// The stages (CSG is the current one, NSG with T=1 asks to move; the target agrees by T=1):
//
//	               T, NSG=1                         T, NSG=3
//	first ---> SecurityNegotiation (0) ---> LoginOperationalNegotiation (1) ---> FullFeaturePhase (3)
//	  |                 |                          ^                                    ^
//	  |                 +-- T, NSG=3 --------------|------------------------------------+
//	  +--- if no authentication is required -------+
//
// CHAP inside SecurityNegotiation, RFC 7143 section 12.1.3 (the parts in brackets make it mutual):
//
//	initiator -> AuthMethod=CHAP,None
//	target    <- AuthMethod=CHAP
//	initiator -> CHAP_A=7,5
//	target    <- CHAP_A=7 CHAP_I=<id> CHAP_C=<challenge>
//	initiator -> CHAP_N=<user> CHAP_R=<response> [CHAP_I=<id> CHAP_C=<challenge>]
//	target    <- [CHAP_N=<user> CHAP_R=<response>]
//
// The constants in text.go and chap.go bound the memory that a peer can make this package use.
package login
