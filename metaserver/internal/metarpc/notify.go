package metarpc

import (
	"context"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/notify"
)

func (a *adminServer) AddChannel(ctx context.Context, r *metav1.AddChannelRequest) (*metav1.Channel, error) {
	s := notify.Settings{Name: r.GetName(), Severity: events.Severity(r.GetSeverity()), CA: r.GetCaPem()}
	if w := r.GetWebhook(); w != nil {
		s.Webhook = &notify.Webhook{Heartbeat: time.Duration(w.GetHeartbeatSeconds()) * time.Second}
		s.Secrets.URL, s.Secrets.Authorization = w.GetUrlSecret(), w.GetAuthorizationSecret()
	}
	if e := r.GetEmail(); e != nil {
		s.Email = &notify.Email{To: e.GetTo(), From: e.GetFrom(), Server: e.GetSmtp(), TLS: e.GetTls(), User: e.GetUser()}
		s.Secrets.Password = e.GetPasswordSecret()
	}
	n := termOf(ctx).Notifier
	info, err := n.Add(ctx, s)
	if alreadyApplied(ctx, err) {
		var found bool
		if info, found = n.Find(s.NameOrDefault()); found {
			err = nil
		}
	}
	return clusterview.Channel(info), err
}

func (a *adminServer) ListChannels(ctx context.Context, _ *metav1.ListChannelsRequest) (*metav1.ListChannelsReply, error) {
	out := &metav1.ListChannelsReply{}
	for _, c := range termOf(ctx).Notifier.List() {
		out.Channels = append(out.Channels, clusterview.Channel(c))
	}
	return out, nil
}

func (a *adminServer) RemoveChannel(ctx context.Context, r *metav1.RemoveChannelRequest) (*metav1.RemoveChannelReply, error) {
	if err := termOf(ctx).Notifier.Remove(ctx, r.GetName()); err != nil && !alreadyApplied(ctx, err) {
		return nil, err
	}
	return &metav1.RemoveChannelReply{}, nil
}

func (a *adminServer) TestChannel(ctx context.Context, r *metav1.TestChannelRequest) (*metav1.TestChannelReply, error) {
	t := termOf(ctx)
	call, _ := ctx.Value(namedCallKey{}).(namedCall)
	failure, err := t.Notifier.Test(ctx, r.GetName(), call.Name, t.Audit.Note)
	return &metav1.TestChannelReply{Error: failure}, err
}
