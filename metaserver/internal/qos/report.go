package qos

import (
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Report is a gateway's use of limits during Span. api/meta/v1/limit.proto describes the fields of this file's types.
type Report struct {
	Gateway uint64
	Span    time.Duration
	Volumes []Usage
}

// Usage is a gateway's use of the limit of one volume. A bucket is nil if the gateway knows of no such limit.
type Usage struct {
	Volume          layout.VolumeID
	Commands, Bytes *BucketUsage
	Limited         time.Duration
}

// BucketUsage describes one token bucket of a gateway.
type BucketUsage struct {
	Share                   float64
	Used, Waiting, Returned uint64
	Limited                 time.Duration
}

// Share is a gateway's new share of the limit of one volume. A bucket is nil if it has no limit, or was not reported.
type Share struct {
	Volume          layout.VolumeID
	Commands, Bytes *BucketShare
}

// BucketShare is a fraction of a rate, and the saved tokens that the gateway receives with it.
type BucketShare struct {
	Share float64
	Saved uint64
}
