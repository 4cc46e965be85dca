package top

import (
	"fmt"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/size"
)

// IOPS returns the reads and writes in a second.
func IOPS(f *metav1.Figures) float64 { return f.GetReadsPerSecond() + f.GetWritesPerSecond() }

// Throughput returns the bytes that are read and written in a second.
func Throughput(f *metav1.Figures) float64 {
	return f.GetReadBytesPerSecond() + f.GetWrittenBytesPerSecond()
}

// Count formats a number of operations in a second.
func Count(n float64) string {
	switch {
	case n >= 10_000:
		return fmt.Sprintf("%.1fk", n/1000)
	case n > 0 && n < 1:
		return fmt.Sprintf("%.1f", n)
	}
	return fmt.Sprintf("%.0f", n)
}

// Megabytes formats bytes in a second as MB/s (10^6), without the unit.
func Megabytes(n float64) string {
	if n == 0 || n >= 100e6 {
		return fmt.Sprintf("%.0f", n/1e6)
	}
	return fmt.Sprintf("%.1f", n/1e6)
}

// Latency formats microseconds. A time of 0 stands for no operations.
func Latency(us float64) string {
	switch {
	case us == 0:
		return "-"
	case us < 1e3:
		return fmt.Sprintf("%.0f µs", us)
	case us < 1e4:
		return fmt.Sprintf("%.1f ms", us/1e3)
	case us < 1e6:
		return fmt.Sprintf("%.0f ms", us/1e3)
	}
	return fmt.Sprintf("%.1f s", us/1e6)
}

// Duration formats a time in its largest unit.
func Duration(d time.Duration) string {
	switch {
	case d < 2*time.Minute:
		return fmt.Sprintf("%d s", d.Round(time.Second)/time.Second)
	case d < 2*time.Hour:
		return fmt.Sprintf("%d min", d.Round(time.Minute)/time.Minute)
	case d < 48*time.Hour:
		return fmt.Sprintf("%d h", d.Round(time.Hour)/time.Hour)
	}
	return fmt.Sprintf("%d days", d.Round(24*time.Hour)/(24*time.Hour))
}

// Progress is a task in words. A text is a dash where the value is not known.
type Progress struct {
	*metav1.Task
	// Title is the subject, with the way of a move. Amount is the done and the total work.
	Title, Amount, Rate, Left string
	// Percent is -1 if it is not known.
	Percent int
}

// NewProgress describes a task. Rate and time left come from the mean speed since its begin.
func NewProgress(t *metav1.Task, now time.Time) Progress {
	p := Progress{Task: t, Title: t.GetSubject(), Amount: "-", Rate: "-", Left: "-", Percent: -1}
	if t.GetToChunkserver() != 0 {
		p.Title += fmt.Sprintf(", from chunkserver %d to %d", t.GetFromChunkserver(), t.GetToChunkserver())
	}
	done, total := min(t.GetDone(), t.GetTotal()), t.GetTotal()
	if total == 0 {
		return p
	}
	drain := t.GetKind() == "drain"
	p.Amount, p.Percent = size.Size(done)+" of "+size.Size(total), int(float64(done)*100/float64(total))
	if drain {
		p.Amount = fmt.Sprintf("%d of %d copysets", done, total)
	}
	if age := now.Sub(time.UnixMilli(t.GetStartedUnixMs())); t.GetStartedUnixMs() != 0 && done > 0 && age >= time.Second {
		rate := float64(done) / age.Seconds()
		if p.Left = Duration(time.Duration(min(float64(total-done)/rate, 1e9) * float64(time.Second))); !drain {
			p.Rate = Megabytes(rate) + " MB/s"
		}
	}
	return p
}
