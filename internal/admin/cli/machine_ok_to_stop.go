package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/format"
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

var newStopReasonsOut = converter[[]*metav1.StopReason, []stopReasonOut]()

// okToStopOut says in JSON which machine may be rebooted next. See metav1.OkToStop for the fields.
type okToStopOut struct {
	Machines     []string `json:"machines"`
	AfterCatchUp []string `json:"after_catch_up"`
	SecondsLeft  uint64   `json:"seconds_left"`
	Refused      []string `json:"refused"`

	text string
}

func (o *okToStopOut) derive(from proto.Message) {
	o.text = adminapi.OkToStopText(from.(*metav1.OkToStop)).Plain()
}

func machineOKToStop() *cobra.Command {
	var wait bool
	c := newCommand("ok-to-stop MACHINE...", "Check whether machines can be stopped without interrupting anything", cobra.MinimumNArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			r, err := inv.checkStop(ctx, args, wait)
			if err != nil {
				return err
			}
			o := stopCheckOut{r.GetOk(), args, orEmpty(r.GetDaemons()), newStopReasonsOut(r.GetReasons())}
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
has not reported during the check. In a pool with two replicas, the other one
must be current.

The command changes and reserves nothing: to stop the machine, use "ashlar
machine maintenance". For daemons without a certificate, name their server by
its address in "ashlar chunkserver list".`
	c.Example = "  ashlar machine ok-to-stop m2\n  ashlar machine ok-to-stop m2 --wait --timeout 10m"
	c.Flags().BoolVar(&wait, "wait", false, "wait until the machines can be stopped (by default, give up after 6h without progress)")
	waitWhileProgressing(c, &wait, waitDefault)
	return c
}

// checkStop returns the result of the check. With wait, it repeats the check until that succeeds or the time is up.
func (inv *invocation) checkStop(ctx context.Context, names []string, wait bool) (*metav1.CheckStopReply, error) {
	q := &metav1.CheckStopRequest{Names: names}
	last, err := callWithTimeout(ctx, inv, inv.Admin.CheckStop, q)
	if err != nil || !wait {
		return last, err
	}
	w := work{Name: "the check", Resume: inv.sameCommand(), Start: stopCheckProgress(last, nil)}
	err = inv.follow(ctx, w, func(ctx context.Context) (progress, error) {
		ctx, _ = awaited.Watch(ctx) // each check waits for the daemons, which is not worth another line
		r, err := inv.Admin.CheckStop(ctx, q)
		if err != nil {
			return progress{}, err
		}
		last = r
		if r.GetOk() {
			return progress{Done: true}, nil
		}
		tasks, err := inv.Admin.ListTasks(ctx, &metav1.ListTasksRequest{})
		return stopCheckProgress(r, tasks.GetTasks()), err
	})
	if err != nil && (ctx.Err() != nil || errors.Is(err, errNoProgress)) {
		inv.Err.Note("To wait again: %s", inv.commandLine(w.Resume))
		return last, nil //nolint:nilerr // no work continues, and the last check is the result
	}
	return last, err
}

// stopCheckProgress describes the first reason against a stop, and the tasks that copy replicas.
func stopCheckProgress(r *metav1.CheckStopReply, tasks []*metav1.Task) progress {
	if r.GetOk() {
		return progress{Done: true}
	}
	why := r.GetReasons()[0]
	p := progress{Text: "Waiting: " + why.GetText() + " " + why.GetRemedy(), Stage: why.GetId(), Position: why.GetText()}
	if !why.GetTemporary() {
		return p
	}
	for _, t := range tasks {
		if x := t.GetTransfer(); x != nil {
			p.Text += " Task: " + adminapi.NewProgress(t, time.Now()).Summary() + "."
			p.Position += fmt.Sprint(" ", x.GetDoneBytes())
		}
	}
	return p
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
