// Package disk implements the files of a block store, below the extent maps:
//
//	File     the data file: raw does the I/O, space allocates blocks (package allocator), deferredBlocks buffers small writes
//	Index    a Pebble store without a write-ahead log
//	Header   the file that identifies the disk's owner
//	Poison   the failure after which nothing may be written
//
// The package comment of blockstore lists the locks.
//
// IDENTITY is written to IDENTITY.tmp, synced and renamed (integers are little endian):
//
//	 0  8  magic "ashlarbs"
//	 8  2  format version: 6; stored_old.go has the lower ones
//	10  1  state: 1 formatting (the other files may be missing or incomplete), 2 formatted
//	11  5  zero
//	16 16  cluster
//	32  8  chunkserver
//	40 16  store: random, the same in the header of blocks and in the index
//	56  4  CRC32C of bytes 0-55
//
// In the data file, blocks, block n is at byte n × 4096. Block 0 is a header, so that address 0 can mean "not
// allocated":
//
//	 0  8  magic "ashlarbk"
//	 8  2  format version, 1
//	10  6  zero
//	16 16  store
//	32  4  CRC32C of bytes 0-31
package disk
