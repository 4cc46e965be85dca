// Package iscsiname validates the iSCSI names of initiators (RFC 7143 section 4.2.7). All daemons share one rule, so
// that the metaserver can store every name that a gateway accepts, in the same spelling.
//
//	iqn.YYYY-MM.reversed.domain[:anything]   eui.<16 hex digits>   naa.<16 or 32 hex digits>
//
// Names are folded to lower case and then compared byte by byte. The rule is more lenient than the stringprep profile
// (RFC 3722), which allows only letters, digits, '-', '.' and ':' from ASCII: real hosts use '_' and other forbidden
// characters, and invalid months. Control characters, spaces, ',' and '=' are rejected because they would break other
// formats: ',' terminates the name within a port name, and '=' terminates a text key.
package iscsiname
