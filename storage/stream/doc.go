// Package stream carries the batches of the data path between daemons. Clients send requests to chunkservers
// (api/chunk/v1), and chunkservers send raft messages to each other (api/raft/v1). A stream is a TCP connection. The
// end that dialled sends a hello, the server answers it, and frames follow in both directions.
//
//	hello    0 magic "ashlar/s"  8 length u16  10 lowest u8  11 highest u8  12 purpose u8  13 zero×3  16 flags u32  20 zero×4
//	        24 cluster×16  40 from u64  48 to u64  56 … what newer versions add …  length-4 CRC32C u32 of all before
//	answer   0 magic "ashlar/s"  8 length u16  10 code u8  11 version u8  12 flags u32  16 text …  length-4 CRC32C u32
//	frame    0 length u32 of all after the header  4 kind u8  5 spans u8  6 zero×2  8 CRC32C u32 of the 8 bytes before and
//	        all after the header, less the spans  12 for each span its offset in the payload u32, its length u32  … payload
//
// Numbers are little endian. The length of hello and answer is that of the whole. The answer names the version of the
// protocol: the highest that both ends know. An unknown flag is refused, by name; an unknown field behind the fields
// above is ignored. So a newer peer can join, and marks with a flag any field that must not be ignored. A server has
// one address for streams and for gRPC: HTTP/2 begins with "PRI * HT" instead of the magic.
//
// A frame is a batch of protobuf, which api/ documents. An empty frame shows that the sender is alive, and a last one
// has the reason why the sender ends the stream. The frame's checksum leaves out only blocks that have their own, from
// the gateway's edge to the disk. The place of a block, and raft's terms and indexes, would otherwise have nothing but
// TCP's 16 bits.
//
// A goroutine writes its own batch if that is short and no other goroutine is writing. It never waits for the socket:
// the stream's own goroutine (Run) writes the rest. So a single answer costs no switch to another goroutine at either
// end, and many answers that come together share one frame.
//
// One goroutine reads frames into one buffer and parses them in place. A long frame has its own buffer, which its
// receiver can keep instead of copying it (Conn.Keep). The spans come before the payload, so that the receiver can
// align the first blocks for direct I/O.
//
// Between machines with certificates a stream begins with TLS 1.3 (storage/trust), and hello and answer go through it.
// The frames follow on the bare socket, unless the answer has flag 1. Then they go through TLS too. The hello asks for
// that with the same flag.
package stream
