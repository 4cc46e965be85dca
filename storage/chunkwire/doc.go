// Package chunkwire is the codec of the data path. It encodes and parses the messages of api/chunk/v1 by hand, field by
// field (package protofield). Clients (storage/chunkclient) and chunkservers (chunkrpc) share it.
//
//	Requests   version  [ Request   id op … data crcs  { Fence } ]…           client ─► server
//	Responses  version  [ Response  id status … data crcs  { Fence }  [Run]… ]…   server ─► client
//
// Each message has one type, with a method that appends it to a frame and one that parses it. A test compares both with
// the generated code, which the other end may be using.
//
// Parsed data aliases the receive buffer. Large response data is lent to the frame, so it is sent without a copy. The
// frame's checksum skips whole blocks that have their own checksums, which the receiver verifies.
package chunkwire
