// Package digest computes a short digest of a replica at one applied index, so that the replicas of a copyset can be
// compared.
//
//	entry OpDigest ──apply──► frozen content ──Take──► Runner ──► Result ──► heartbeat ──► metaserver: which replica differs
//	                          (each replica)           1 goroutine     └───► Scrub service: which chunk
//
// Checksums detect blocks that differ from what was written to the disk. A digest detects faults with valid checksums:
// a replica that applied something else, lost a block, or kept one that it should have dropped.
//
// # Digest
//
// Numbers are little endian, and SHA is SHA-256. Only allocated blocks count, ordered by number, and only chunks with
// such blocks or with differences, ordered by volume and number.
//
//	state = first 16 bytes of SHA(state)                      the encoded replicated state (package copyset)
//	chunk = first 8 bytes of SHA( block:4 CRC32C:4 … )
//	sum   = first 16 bytes of SHA( format:4 copyset:8 index:8 state:16 { volume:8 chunk:4 blocks:4 chunk:8 }… )
//
// The state lists the versions of each volume. A difference is a block in which a version differs from the next newer
// one, or from the current content. The digest of a chunk with differences is extended:
//
//	chunk = first 8 bytes of SHA( chunk:8 { version:8 block:4 allocated:1 [CRC32C:4] }… )
//
// Inherited blocks count towards their base. A zeroed block that hides an inherited one has allocated = 2, and in the
// current content it is a difference of version 0.
//
// format is Version × 256 + the version of the encoded state. Sums with different formats are not compared, because
// releases that encode the state differently compute different sums for equal replicas.
//
// Block data is not read; that is the scrub's job. A digest only reads the extent maps, 8 bytes per block.
//
// # Pace
//
// The metaserver identifies a diverged replica once it has its digest and those of a majority at the same index.
// Heartbeats report only the latest digest, so the leader waits at least Every between two digests of a copyset,
// however often a comparison is requested.
package digest
