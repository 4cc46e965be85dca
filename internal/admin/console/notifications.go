package console

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// A webhook's URL and Authorization header and a mail password are secrets. They go from the form to the metaserver, and
// never into a page: a refused form is refilled without them.

// channel is a receiver of notifications in a table.
type channel struct{ *metav1.Channel }

// Badge returns the outcome of the last delivery.
func (c channel) Badge() badge {
	switch {
	case c.GetFailing():
		return badge{"failing", "critical"}
	case c.GetLastDeliveryUnixMs() == 0:
		return badge{"not tested", "idle"}
	}
	return badge{Word: "working"}
}

// Sends says what the receiver gets.
func (c channel) Sends() string {
	switch {
	case c.GetHeartbeatSeconds() != 0:
		return "a heartbeat every " + format.Seconds(uint64(c.GetHeartbeatSeconds()))
	case c.GetSeverity() == "critical":
		return "critical alarms"
	}
	return "all alarms"
}

func (v *visit) channels(ctx context.Context) (out []channel, err error) {
	r, err := v.admin.ListChannels(ctx, &metav1.ListChannelsRequest{})
	for _, c := range r.GetChannels() {
		out = append(out, channel{c})
	}
	return out, err
}

func notificationsPage(ctx context.Context, v *visit) (data, error) {
	all, err := v.channels(ctx)
	return data{"Channels": all}, err
}

// Refill returns the value of a field if the form with this action was refused, and otherwise "".
func (v *visit) Refill(do, name string) string {
	if v.Field("do") != do {
		return ""
	}
	return v.Field(name)
}

func addWebhook(ctx context.Context, v *visit) (string, error) {
	w := &metav1.WebhookSettings{UrlSecret: v.postedSecret("url"), AuthorizationSecret: v.postedSecret("authorization")}
	q := &metav1.AddChannelRequest{Webhook: w, Severity: v.Field("severity")}
	if v.Field("heartbeat") != "" {
		d, err := format.ParseDuration(v.Field("heartbeat"))
		if err != nil || d < time.Second {
			return "", errors.New("enter the heartbeat interval as a duration such as 5m, or leave it empty")
		}
		w.HeartbeatSeconds = uint32(min(d/time.Second, math.MaxUint32))
		q.Severity = ""
	}
	return v.addChannel(ctx, q)
}

func addEmail(ctx context.Context, v *visit) (string, error) {
	return v.addChannel(ctx, &metav1.AddChannelRequest{Severity: v.Field("severity"), Email: &metav1.EmailSettings{
		To:   strings.Fields(strings.ReplaceAll(v.Field("to"), ",", " ")),
		From: v.Field("from"), Smtp: v.Field("smtp"), Tls: v.Field("tls"), User: v.Field("user"), PasswordSecret: v.r.PostForm.Get("password"),
	}})
}

// postedSecret returns a field of the form, never one of the URL.
func (v *visit) postedSecret(name string) string { return strings.TrimSpace(v.r.PostForm.Get(name)) }

func (v *visit) addChannel(ctx context.Context, q *metav1.AddChannelRequest) (string, error) {
	q.Name, q.CaPem = v.Field("name"), v.Field("ca")
	_, err := v.admin.AddChannel(ctx, q)
	return "/notifications?done=channel-added", err
}

func testChannel(ctx context.Context, v *visit) (string, error) {
	r, err := v.admin.TestChannel(ctx, &metav1.TestChannelRequest{Name: v.Field("channel")})
	if r.GetError() != "" {
		err = fmt.Errorf("the test message for %s was not delivered: %s", v.Field("channel"), r.GetError())
	}
	return "/notifications?done=channel-tested", err
}

func (v *visit) channelRemoval(ctx context.Context, name string) (*removal, error) {
	all, err := v.channels(ctx)
	if err != nil {
		return nil, err
	}
	at := slices.IndexFunc(all, func(c channel) bool { return c.GetName() == name })
	if at < 0 {
		return nil, status.Error(codes.NotFound, "the cluster has no notification channel with this name")
	}
	return &removal{all[at], "Remove channel " + name, name, "/notifications", func(ctx context.Context) (string, error) {
		_, err := v.admin.RemoveChannel(ctx, &metav1.RemoveChannelRequest{Name: name})
		return "/notifications?done=channel-removed", err
	}}, nil
}
