package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/format"
	"github.com/ashlar-storage/ashlar/storage/awaited"
)

// stopCheckOut is the result of machine ok-to-stop in JSON.
type stopCheckOut struct {
	OK       bool            `json:"ok"`
	Machines []string        `json:"machines"`
	Daemons  []string        `json:"daemons"`
	Reasons  []stopReasonOut `json:"reasons"`
}

type stopReasonOut struct {
	ID        string `json:"id"`
	Text      string `json:"text"`
	Remedy    string `json:"remedy"`
	Temporary bool   `json:"temporary"`
}

func machineOKToStop() *cobra.Command {
	var wait bool
	c := newCommand("ok-to-stop MACHINE...", "Check whether machines can be stopped without interrupting anything", cobra.MinimumNArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			r, err := inv.checkStop(ctx, args, wait)
			if err != nil {
				return err
			}
			o := stopCheckOut{r.GetOk(), args, orEmpty(r.GetDaemons()), []stopReasonOut{}}
			for _, why := range r.GetReasons() {
				o.Reasons = append(o.Reasons, stopReasonOut{why.GetId(), why.GetText(), why.GetRemedy(), why.GetTemporary()})
			}
			if err := inv.Print(o, o.table); err != nil || o.OK {
				return err
			}
			return &ExitError{Status: 1}
		})
	c.Long = c.Short + `.

The exit status is 0 if all copysets and etcd would keep their quorum, a
metaserver would remain, and each host would keep a path. Otherwise it is 1, and
each reason is listed with its remedy. Several machines are checked as stopping
together. A machine in maintenance counts as stopped, and so does a daemon that
has not reported during the check.

The command changes and reserves nothing: to stop the machine, use "ashlar
machine maintenance". For daemons without a certificate, name their server by
its address in "ashlar chunkserver list".`
	c.Example = "  ashlar machine ok-to-stop m2\n  ashlar machine ok-to-stop m2 --wait --timeout 10m"
	c.Flags().BoolVar(&wait, "wait", false, "wait until the machines can be stopped (--timeout then defaults to 6h)")
	extendTimeoutForWait(c, &wait, waitDefault)
	return c
}

// checkStop returns the result of the check. With wait, it repeats the check until that succeeds or the time is up.
func (inv *invocation) checkStop(ctx context.Context, names []string, wait bool) (*metav1.CheckStopReply, error) {
	var last *metav1.CheckStopReply
	progress := progressNotes{inv: inv}
	err := poll(ctx, func(ctx context.Context) (bool, error) {
		if last != nil { // each check waits for the daemons, which is not worth another line
			ctx, _ = awaited.Watch(ctx)
		}
		r, err := inv.Admin.CheckStop(ctx, &metav1.CheckStopRequest{Names: names})
		if err != nil {
			return false, err
		}
		last = r
		if wait && !r.GetOk() {
			why := r.GetReasons()[0]
			progress.note(why.GetId(), "Waiting: "+why.GetText()+" "+why.GetRemedy())
		}
		return r.GetOk() || !wait, nil
	})
	if err != nil && (last == nil || ctx.Err() == nil) {
		return nil, err
	}
	return last, nil
}

func (o *stopCheckOut) table(w io.Writer) {
	names := strings.Join(o.Machines, " and ")
	if o.OK {
		writeRow(w, fmt.Sprintf("%s can be stopped (daemons: %s).", names, format.List(o.Daemons)))
		return
	}
	writeRow(w, names+" cannot be stopped now:")
	for _, r := range o.Reasons {
		writeRow(w, "- "+r.Text+" "+r.Remedy)
	}
}

// poll calls done every pollEvery until it returns true or an error. Each call has its own timeout, and is repeated if no
// metaserver has responded.
func poll(ctx context.Context, done func(context.Context) (bool, error)) error {
	for {
		call, cancel := context.WithTimeout(ctx, callTimeout)
		ok, err := done(call)
		cancel()
		if code := status.Code(err); ok || err != nil && code != codes.DeadlineExceeded && code != codes.Unavailable {
			return err
		}
		select {
		case <-ctx.Done():
			return cmp.Or(err, ctx.Err())
		case <-time.After(pollEvery):
		}
	}
}

// progressNotes prints the progress of a wait.
type progressNotes struct {
	inv        *invocation
	step, text string
	at         time.Time
}

// note prints text if it belongs to a new step. Within a step, it prints changes at most every progressEvery.
func (p *progressNotes) note(step, text string) {
	if step != p.step || text != p.text && time.Since(p.at) >= progressEvery {
		p.step = step
		p.text = text
		p.at = time.Now()
		p.inv.Err.Note("%s", text)
	}
}
