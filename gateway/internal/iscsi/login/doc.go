// Package login implements the target side of the iSCSI login phase (RFC 7143 section 6.3), text negotiation during
// login and in full feature phase (sections 6.1, 6.2 and 13), and the backoff after failed authentications. It takes
// and returns PDUs, and has no goroutine, socket, file or clock. An Env supplies information about targets and
// sessions. The caller limits the duration and the number of logins.
//
// The data segment of a login or text PDU is a list of pairs, each terminated by a zero byte. If the C bit is set, the
// list continues in the next PDU; it may be split anywhere:
//
//	InitiatorName=iqn.1994-05.com.example:host<0>SessionType=Normal<0>AuthMethod=CHAP,None<0>
//
// The stages (CSG is the current one; the initiator requests NSG with T=1, and the target agrees with T=1):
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
// The constants in text.go and chap_value.go limit the memory that a peer can make this package use.
package login
