// Package stream carries the batches of the data path between daemons: requests from clients to chunkservers
// (api/chunk/v1), and raft messages between chunkservers (api/raft/v1). A stream is a TCP connection. The dialing end
// sends a hello, the server sends an answer, and frames follow in both directions.
//
//	hello    0 magic "ashlar/s"  8 length u16  10 lowest u8  11 highest u8  12 purpose u8  13 zero×3  16 flags u32  20 zero×4
//	        24 cluster×16  40 from u64  48 to u64  56 … what newer versions add …  length-4 CRC32C u32 of all before
//	answer   0 magic "ashlar/s"  8 length u16  10 code u8  11 version u8  12 flags u32  16 text …  length-4 CRC32C u32
//	frame    0 length u32 of all after the header  4 kind u8  5 spans u8  6 zero×2  8 CRC32C u32 of the 8 bytes before and
//	        all after the header, less the spans  12 for each span its offset in the payload u32, its length u32  … payload
//	keepalive, as a payload  0 the sender's tick u32  4 the receiver's last tick u32  8 flags u8  9 padding …
//
// Numbers are little endian. In hello and answer, length covers the whole message. The answer selects the highest
// protocol version that both ends support. An unknown flag is refused and named in the error, while unknown trailing
// fields are ignored. A newer peer can therefore connect, and uses a flag to mark any field that must not be ignored.
// Streams and gRPC share one server address: HTTP/2 starts with "PRI * HT" instead of the magic.
//
// The dialing end sends 16 KiB after the answer, and the server then does the same. A stream thus
// never opens on a link that drops large packets. Keepalives show a stalled direction (keepalive.go), and a
// Contact rates the link from that.
//
// A frame holds a protobuf batch, as documented in api/, or a keepalive. A final frame carries the
// sender's reason for closing the stream. The frame's checksum skips only blocks that have their own end-to-end
// checksum, from the gateway to the disk. Without it, the address of a block and raft's terms and indexes would be
// protected only by TCP's 16 bits.
//
// A goroutine writes its own batch if the batch is short and no other goroutine is writing. It never blocks on the
// socket: the stream's goroutine (Run) writes the remainder. A single response thus costs no goroutine switch at either
// end, while concurrent responses share one frame.
//
// One goroutine reads frames into one buffer and parses them in place. A long frame gets a pooled buffer, which the
// receiver can retain instead of copying it (Conn.Buffer). The spans precede the payload, so that the receiver can align
// the first blocks for direct I/O. A sender need not copy either: a frame can refer to immutable data (Frame.Lend), or
// to memory that its owner may take back (Frame.Borrow).
//
// Between machines with certificates, a stream starts with TLS 1.3 (storage/trust), which carries the hello and the
// answer. Frames then use the bare socket, unless the answer has flag 1, in which case they use TLS too. The hello
// requests that with the same flag, which a stream for a raft snapshot always has. Either end can ask for it. For
// other streams within one machine, neither does.
//
// A client can also open a stream through another chunkserver, with flag 256 in a first hello (relay.go).
package stream
