package adminapi

import (
	"cmp"
	"fmt"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// Progress is a task formatted for display. Unknown values are "-".
type Progress struct {
	*metav1.Task
	// Title is the task's subject, with the source and destination of a move. Amount is the completed and the total
	// work.
	Title, Amount, Rate, Left string
	// Percent is -1 if it is not known.
	Percent int
}

// NewProgress formats a task. Unless the metaserver has measured them, rate and remaining time are based on the average
// speed since it started.
func NewProgress(t *metav1.Task, now time.Time) Progress {
	p := Progress{Task: t, Title: t.GetSubject(), Amount: "-", Rate: "-", Left: "-", Percent: -1}
	switch from, to := t.GetFromChunkserver(), t.GetToChunkserver(); {
	case from != 0 && to != 0:
		p.Title += fmt.Sprintf(", from chunkserver %d to %d", from, to)
	case from != 0:
		p.Title += fmt.Sprintf(", deleting the replica on chunkserver %d", from)
	case to != 0:
		p.Title += fmt.Sprintf(", new replica on chunkserver %d", to)
	}
	if t.GetTransfer() != nil {
		p.setTransfer(t.GetTransfer())
		return p
	}
	done := min(t.GetDone(), t.GetTotal())
	total := t.GetTotal()
	if total == 0 {
		return p
	}
	copysets := t.GetKind() == "drain" || t.GetKind() == "salvage"
	p.Amount = format.Size(done) + " of " + format.Size(total)
	p.Percent = int(float64(done) * 100 / float64(total))
	if copysets {
		p.Amount = fmt.Sprintf("%d of %d copysets", done, total)
	}
	if age := now.Sub(time.UnixMilli(t.GetStartedUnixMs())); t.GetStartedUnixMs() != 0 && done > 0 && age >= time.Second {
		rate := float64(done) / age.Seconds()
		p.Left = format.Duration(time.Duration(min(float64(total-done)/rate, 1e9) * float64(time.Second)))
		if !copysets {
			p.Rate = format.Megabytes(rate) + " MB/s"
		}
	}
	return p
}

// setTransfer formats the progress of a task that copies many replicas.
func (p *Progress) setTransfer(x *metav1.Transfer) {
	if done, total := x.GetDoneBytes(), x.GetTotalBytes(); total > 0 {
		p.Amount = format.Size(done) + " of " + format.Size(total)
		if x.GetReplicasEstimated() > 0 {
			p.Amount = format.Size(done) + " of about " + format.Size(total)
		}
		p.Percent = int(float64(done) * 100 / float64(total))
	} else if n := x.GetReplicasLeft(); n > 0 {
		p.Amount = fmt.Sprintf("replicas left: %d", n)
	}
	if p.GetKind() == "drain" {
		p.Amount += fmt.Sprintf(" (%d of %d copysets)", p.GetDone(), p.GetTotal())
	}
	if rate := x.GetBytesPerSecond(); rate > 0 {
		p.Rate = format.Megabytes(float64(rate)) + " MB/s"
	}
	if left := x.GetSecondsLeft(); left > 0 {
		p.Left = format.TimeLeft(left)
	}
}

// Brief returns the task in one line that names no internals.
func (p Progress) Brief() string {
	subject := p.GetSubject()
	switch {
	case p.GetChunkserver() != 0:
		subject = fmt.Sprint("disk ", p.GetChunkserver())
	case p.GetKind() == "salvage":
		subject = "the stalled volumes"
	}
	text := p.GetKind() + " of " + subject
	if p.Percent >= 0 {
		text += fmt.Sprintf(", %d %% done", p.Percent)
	}
	if p.Left != "-" {
		text += ", " + p.Left + " left"
	}
	if p.GetError() != "" {
		text += ", " + cmp.Or(apistate.ShortCause(p.GetError()), "delayed (ashlar cluster tasks says why)")
	}
	return text
}

// Summary returns the task in one line, without the values that are not known.
func (p Progress) Summary() string {
	text := p.GetKind() + " of " + p.Title
	for _, part := range []string{p.Amount, p.Rate, p.Left + " left", p.GetError()} {
		if part != "" && part[0] != '-' {
			text += ", " + part
		}
	}
	return text
}
