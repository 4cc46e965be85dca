// Package recordcopy keeps copies of the file with the metadata records of a cluster. Metaservers and chunkservers have
// a directory of such copies:
//
//	records-20261222T101110Z-70-1234-0123456789abcdef.gz
//	        time, UTC        │  │    └ content: two files with the same records have the same
//	                         └──┴ term and revision: the higher ones are newer
//
// A file is written beside the others, synced and renamed, so each file with such a name is whole. Its format is that of
// metaserver/internal/metabackup, which this package does not know.
//
// Invariant: the newest copy is never removed but for a newer one.
package recordcopy
