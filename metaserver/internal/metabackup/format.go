package metabackup

import (
	"cmp"
	"fmt"
	"time"
)

// A backup file is gzip-compressed JSON, one value per newline-terminated line:
//
//	{"ashlar":"records","format":1,"cluster":"…","name":"main","level":1,"term":…,"revision":…,"time":"…"}
//	{"table":"volume","key":"…","value":{…}}       one line for each record
//	{"count":…,"header_sha256":"…","records_sha256":"…"}
//
// Invariant: a Reader returns io.EOF only at the end of an intact file. A truncated or modified file ends with a
// *DamagedError, and none of its records may be used. A file is therefore read twice: once to verify it, and once to
// restore it.
//
// Neither Writer nor Reader keeps more than one line in memory.

// format is the version of the file that this package reads and writes.
const format = 1

// fileMagic is the value that identifies the first line.
const fileMagic = "records"

// Header is the first line of a backup. It identifies the cluster, and the time and revision of its metadata.
type Header struct {
	Magic  string `json:"ashlar"`
	Format int    `json:"format"`
	// Cluster is the cluster's id in hexadecimal digits, Name its name in etcd.
	Cluster string `json:"cluster"`
	Name    string `json:"name"`
	// Level is the feature level, which is the format version of the metadata.
	Level int `json:"level"`
	// Term is the election revision of the active metaserver, and Revision is etcd's revision. Together they order the
	// backups of a cluster.
	Term     int64 `json:"term"`
	Revision int64 `json:"revision"`
	// Terms is the number of terms of active metaservers so far (see History).
	Terms uint64 `json:"terms,omitempty"`
	// Time is for display only.
	Time time.Time `json:"time"`
}

// Compare returns a negative number if h is older than o, 0 if they are equal, and a positive number otherwise. Both
// must belong to the same cluster.
func (h Header) Compare(o Header) int {
	return cmp.Or(cmp.Compare(h.Term, o.Term), cmp.Compare(h.Revision, o.Revision))
}

// DamagedError reports that a file is truncated, modified or not a backup.
type DamagedError struct {
	Why string
	// Err is the underlying read error, if any.
	Err error
}

func (e *DamagedError) Error() string { return e.Why }
func (e *DamagedError) Unwrap() error { return e.Err }

// VersionError reports that a newer release wrote the file.
type VersionError struct{ Found int }

func (e *VersionError) Error() string {
	return fmt.Sprintf("the backup has format %d and this release reads format %d: install the release that wrote it, or a newer one", e.Found, format)
}
