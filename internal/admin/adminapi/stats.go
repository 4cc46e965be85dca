package adminapi

import metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"

// IOPS returns the reads and writes per second.
func IOPS(f *metav1.Figures) float64 { return f.GetReadsPerSecond() + f.GetWritesPerSecond() }

// Throughput returns the bytes read and written per second.
func Throughput(f *metav1.Figures) float64 {
	return f.GetReadBytesPerSecond() + f.GetWrittenBytesPerSecond()
}
