// Package recordcopy stores copies of the cluster's metadata backup. Metaservers and chunkservers each have a directory
// of them:
//
//	records-20261222T101110Z-70-1234-0123456789abcdef.gz
//	        time, UTC        │  │    └ content hash: equal for files with the same records
//	                         └──┴ term and revision: higher is newer
//
// A file is written under a temporary name, synced and renamed, so every file with such a name is complete. The
// metaserver defines the file format, which is opaque to this package.
//
// Invariants:
//
//  1. The newest copy is removed only in favor of a newer one.
//  2. A copy from after a metadata restore does not replace the last one before it, which may have records that the
//     restored metadata lacks. Neither age nor size removes that copy, only many later restores.
package recordcopy
