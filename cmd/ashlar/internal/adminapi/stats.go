package adminapi

import metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"

// IOPS returns the reads and writes in a second.
func IOPS(f *metav1.Figures) float64 { return f.GetReadsPerSecond() + f.GetWritesPerSecond() }

// Throughput returns the bytes that are read and written in a second.
func Throughput(f *metav1.Figures) float64 {
	return f.GetReadBytesPerSecond() + f.GetWrittenBytesPerSecond()
}
