package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// channelOut is a notification channel in JSON.
type channelOut struct {
	Name               string `json:"name"`
	Kind               string `json:"kind"`
	Destination        string `json:"destination"`
	Severity           string `json:"severity"`
	HeartbeatSeconds   uint32 `json:"heartbeat_seconds"`
	CreatedUnixMs      int64  `json:"created_unix_ms"`
	LastDeliveryUnixMs int64  `json:"last_delivery_unix_ms"`
	LastError          string `json:"last_error"`
	LastErrorUnixMs    int64  `json:"last_error_unix_ms"`
	Failing            bool   `json:"failing"`
	Queued             uint32 `json:"queued"`
}

var newChannelOut = converter[*metav1.Channel, channelOut]()

// sends says what a channel receives.
func (c channelOut) sends() string {
	switch {
	case c.HeartbeatSeconds != 0:
		return "a heartbeat every " + format.Seconds(uint64(c.HeartbeatSeconds))
	case c.Severity == "critical":
		return "critical alarms"
	}
	return "all alarms"
}

func clusterNotify() *cobra.Command {
	return newGroup("notify", "Send alarms to webhooks and by email", notifyAdd(), notifyList(), notifyTest(), notifyRemove())
}

func notifyList() *cobra.Command {
	c := newCommand("list", "List the notification channels, with their last delivery and last error", cobra.NoArgs,
		func(ctx context.Context, inv *invocation, _ []string) error {
			r, err := inv.Admin.ListChannels(ctx, &metav1.ListChannelsRequest{})
			if err != nil {
				return err
			}
			out := collect(r.GetChannels(), newChannelOut)
			return inv.Print(out, func(w io.Writer) {
				writeRow(w, "NAME", "DESTINATION", "SENDS", "STATE", "QUEUED", "LAST DELIVERY", "LAST ERROR")
				for _, c := range out {
					state, failure := "ok", "-"
					if c.Failing {
						state = "failing"
					} else if c.LastDeliveryUnixMs == 0 {
						state = "untested"
					}
					if c.LastError != "" {
						failure = format.Age(c.LastErrorUnixMs) + ": " + c.LastError
					}
					writeRow(w, c.Name, c.Destination, c.sends(), state, c.Queued, format.Age(c.LastDeliveryUnixMs), failure)
				}
			})
		})
	c.Example = "  ashlar cluster notify list"
	return c
}

func notifyRemove() *cobra.Command {
	c := newCommand("remove CHANNEL", "Remove a notification channel, with the messages that wait for it", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			if _, err := inv.Admin.RemoveChannel(ctx, &metav1.RemoveChannelRequest{Name: args[0]}); err != nil {
				return err
			}
			return printRemovedName(inv, "Channel", args[0])
		})
	c.Example = "  ashlar cluster notify remove ops"
	return c
}

// channelTestOut is the result of a test in JSON.
type channelTestOut struct {
	Name      string `json:"name"`
	Delivered bool   `json:"delivered"`
	Error     string `json:"error"`
}

func notifyTest() *cobra.Command {
	c := newCommand("test [CHANNEL]", "Send a test message to one channel, or to all", cobra.MaximumNArgs(1),
		func(ctx context.Context, inv *invocation, names []string) (err error) {
			if len(names) == 0 {
				if names, err = channelNames(ctx, completionClient{AdminClient: inv.Admin}, nil); err != nil {
					return err
				}
			}
			if len(names) == 0 {
				return errors.New("there is no channel: add one with ashlar cluster notify add")
			}
			out, errs := make([]channelTestOut, len(names)), make([]error, len(names))
			var wg sync.WaitGroup
			for i, name := range names {
				wg.Go(func() {
					var r *metav1.TestChannelReply
					r, errs[i] = inv.Admin.TestChannel(ctx, &metav1.TestChannelRequest{Name: name})
					out[i] = channelTestOut{name, r.GetError() == "", r.GetError()}
				})
			}
			wg.Wait()
			if cmp.Or(errs...) != nil {
				return cmp.Or(errs...)
			}
			return printChannelTests(inv, out)
		})
	c.Long = c.Short + `.

The active metaserver sends the message, and waits up to 30 s for the receiver,
as for any other. The exit status is 1 if a message was not delivered.`
	setDefaultTimeout(c, time.Minute)
	c.Example = "  ashlar cluster notify test\n  ashlar cluster notify test ops"
	return c
}

func printChannelTests(inv *invocation, out []channelTestOut) error {
	var failed []string
	for _, t := range out {
		if !t.Delivered {
			failed = append(failed, t.Name)
		}
	}
	err := inv.Print(out, func(w io.Writer) {
		for _, t := range out {
			writeRow(w, t.Name+":", cmp.Or(t.Error, "delivered"))
		}
	})
	if err == nil && len(failed) > 0 {
		err = fmt.Errorf("the test of %s failed: check the receiver or, to correct a setting, remove the channel and add it again", strings.Join(failed, ", "))
	}
	return err
}

func channelNames(ctx context.Context, a completionClient, _ []string) ([]string, error) {
	r, err := a.ListChannels(ctx, &metav1.ListChannelsRequest{})
	return collect(r.GetChannels(), (*metav1.Channel).GetName), err
}
