package metabackup

import (
	"cmp"
	"fmt"
	"time"
)

// A Writer writes, and a Reader reads, a file with the metadata of a cluster.
//
// A file is gzip of lines of JSON, each with its newline:
//
//	{"ashlar":"records","format":1,"cluster":"…","name":"main","level":1,"term":…,"revision":…,"time":"…"}
//	{"table":"volume","key":"…","value":{…}}       one line for each record
//	{"count":…,"header_sha256":"…","records_sha256":"…"}
//
// Invariant: a Reader returns io.EOF only behind a whole file. A file that was cut or changed anywhere ends with a
// *DamagedError, and none of its records may be used. So a file is read twice: once to check it, and once to restore
// it.
//
// Neither side keeps more than one line in memory.

// format is the version of the file that this package reads and writes.
const format = 1

// fileMark is the value that identifies the first line.
const fileMark = "records"

// Header is the first line: the cluster, and the time and revision of its records.
type Header struct {
	Mark   string `json:"ashlar"`
	Format int    `json:"format"`
	// Cluster is the cluster's id in hexadecimal digits, Name its name in etcd.
	Cluster string `json:"cluster"`
	Name    string `json:"name"`
	// Level is the version of the records.
	Level int `json:"level"`
	// Term is the election revision of the active metaserver, Revision that of etcd. Together they tell the newer of
	// two files of a cluster.
	Term     int64 `json:"term"`
	Revision int64 `json:"revision"`
	// Terms is the number of terms of active metaservers so far (see History).
	Terms uint64 `json:"terms,omitempty"`
	// Time is for display only.
	Time time.Time `json:"time"`
}

// Compare is negative if the records of h are older than those of o, and 0 if they are equal. Both must be of one
// cluster.
func (h Header) Compare(o Header) int {
	return cmp.Or(cmp.Compare(h.Term, o.Term), cmp.Compare(h.Revision, o.Revision))
}

// DamagedError says that a file was cut or changed, or that no Writer wrote it.
type DamagedError struct {
	Why string
	// Err is the error of reading, nil for none.
	Err error
}

func (e *DamagedError) Error() string { return e.Why }
func (e *DamagedError) Unwrap() error { return e.Err }

// VersionError says that a newer release wrote the file.
type VersionError struct{ Found int }

func (e *VersionError) Error() string {
	return fmt.Sprintf("the backup has format %d and this release reads format %d: install the release that wrote it, or a newer one", e.Found, format)
}
