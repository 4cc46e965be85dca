package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/awaited"
)

const (
	// followPoll is the pause between two steps of follow.
	followPoll = 250 * time.Millisecond
	// followReport is the interval between the progress lines of one stage. It leaves room for a pause and a step, so
	// that a change is printed within progressEvery.
	followReport = progressEvery - 2*followPoll
	// retryPause is the pause between attempts to start something that is not possible yet.
	retryPause = 500 * time.Millisecond
)

// outageText is the progress while steps fail for lack of a metaserver.
const outageText = "No metaserver responds. If that lasts, see systemctl status ashlar on their machines."

// handover is the Outage of work that moves the active metaserver.
const handover = "the active metaserver, which may be moving to another machine"

// work is something that the cluster does in the background, and that a command waits for.
type work struct {
	// Name is the subject of a sentence, such as "the drain of chunkserver 3".
	Name string
	// Resume is a command that waits for the work again. Cancel is one that stops it, or "". follow adds the
	// connection flags to both.
	Resume, Cancel string
	// Start is the progress that is known before the first step, if any.
	Start progress
	// Outage is set if the work itself stops or replaces the active metaserver. It says what a slow step waits for, in
	// place of the errors of the metaservers.
	Outage string
}

// progress is the state of work.
type progress struct {
	// Text describes the state. It may be empty.
	Text string
	// Stage is any name for a part of the work. The first text of each stage is printed immediately. Work begins in
	// the stage "", so it prints nothing if it stays there and ends soon.
	Stage string
	// Position is any text that changes when the work advances, and only then. See invocation.Patient.
	Position string
	Done     bool
}

// errNoProgress ends the wait of a patient invocation.
var errNoProgress = fmt.Errorf("no progress: %w", context.DeadlineExceeded)

// follow calls step until it reports that the work is done, or fails. It prints the progress on stderr.
//
// A step that fails because no metaserver responds is retried, until that has lasted for the command's --timeout. The
// context of a step has a deadline. A patient invocation also gives up when the position has not changed for that long. If
// follow gives up, or ctx is done, it tells the user how to resume the wait.
func (inv *invocation) follow(ctx context.Context, w work, step func(context.Context) (progress, error)) error {
	if w.Start.Done {
		return nil
	}
	printer := progressPrinter{out: inv.Err, checked: time.Now()}
	printer.print(w.Start)
	last := w.Start
	reached := time.Now()
	advanced := reached
	for {
		stepCtx, cancel := context.WithTimeout(ctx, inv.stepTimeout(ctx))
		now, err := w.run(stepCtx, step)
		cancel()
		switch {
		case err == nil && now.Done:
			return nil
		case ctx.Err() != nil:
			return inv.stoppedWaiting(w, last, ctx.Err())
		case err == nil:
			reached = time.Now()
			if now.Position != last.Position {
				advanced = reached
			}
			last = now
			printer.print(now)
			if inv.Patient && time.Since(advanced) >= inv.Timeout {
				return inv.stoppedWaiting(w, last, errNoProgress)
			}
		case !isOutage(err):
			return err
		case time.Since(reached) >= inv.Timeout:
			name := strings.ToUpper(w.Name[:1]) + w.Name[1:]
			inv.Err.Note("%s was not canceled. To follow it again: %s", name, inv.commandLine(w.Resume))
			return err
		case time.Since(reached) >= progressEvery:
			printer.print(progress{Stage: "outage", Text: outageText})
		}
		if err := wait.Sleep(ctx, followPoll); err != nil {
			return inv.stoppedWaiting(w, last, err)
		}
	}
}

// run takes one step.
func (w work) run(ctx context.Context, step func(context.Context) (progress, error)) (progress, error) {
	if w.Outage != "" {
		defer awaited.On(ctx, awaited.Named(w.Outage))()
		ctx, _ = awaited.Watch(ctx)
	}
	return step(ctx)
}

// stepTimeout returns the timeout of a step. That is --timeout, unless the flag limits the whole command or wait.
func (inv *invocation) stepTimeout(ctx context.Context) time.Duration {
	if _, limited := ctx.Deadline(); limited || inv.Patient {
		return callTimeout
	}
	return inv.Timeout
}

// isOutage reports whether a call has failed because no metaserver has responded.
func isOutage(err error) bool {
	code := status.Code(err)
	return code == codes.Unavailable || code == codes.DeadlineExceeded
}

// stoppedWaiting returns the error of a wait that Ctrl-C or --timeout has ended. cause is the error of the context, or
// errNoProgress.
func (inv *invocation) stoppedWaiting(w work, last progress, cause error) error {
	text := fmt.Sprintf("interrupted, but %s continues.", w.Name)
	if errors.Is(cause, context.DeadlineExceeded) {
		text = fmt.Sprintf("timed out after %v, but %s continues in the background.", inv.Timeout, w.Name)
		if errors.Is(cause, errNoProgress) {
			text = fmt.Sprintf("%s has made no progress for %s, but was not canceled. ashlar cluster status shows why.", w.Name, format.Duration(inv.Timeout))
		}
		if last.Text != "" {
			text += "\nLast progress: " + last.Text
		}
	}
	text += "\nTo follow it: " + inv.commandLine(w.Resume)
	if w.Cancel != "" {
		text += "\nTo stop it: " + inv.commandLine(w.Cancel)
	}
	return &callError{text, cause}
}

// progressPrinter prints the first text of a stage immediately, and then every followReport if the text has changed.
type progressPrinter struct {
	out     *statusWriter
	printed progress
	checked time.Time
}

func (p *progressPrinter) print(now progress) {
	if now.Text == "" {
		return
	}
	if now.Stage == p.printed.Stage && time.Since(p.checked) < followReport {
		return
	}
	if now.Text != p.printed.Text {
		p.out.Note("%s", now.Text)
	}
	p.printed = now
	p.checked = time.Now()
}
