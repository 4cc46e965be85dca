package site

import (
	"context"
	"errors"
	"net/url"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// No call changes a channel. Removing and adding it would lose the settings that the cluster does not list, and leave the
// cluster without the channel if the new one is refused.
var channels = &kind{
	section: "channels", noun: "channel", doc: "The notification channels, by name. To change one, give it a new name, and prune the old one.",
	name: nameForm, command: "ashlar cluster notify", ifFixed: "give the channel a new name, and remove the old one with --prune",
	fields: []field{
		{key: "severity", form: oneOf("warning", "critical"), initial: "warning", fixed: true, doc: "The lowest severity that is sent."},
		{key: "webhook", form: secretForm, option: true, checkSecret: checkWebhook, doc: "The URL of a webhook."},
		{key: "authorization", form: secretForm, option: true, doc: "The value of the webhook's Authorization header."},
		{key: "heartbeat", form: durationForm(10*time.Second, 24*time.Hour), fixed: true, doc: "The interval of heartbeats, which the webhook gets instead of alarms."},
		{key: "email", form: listForm(matching(`^[^@\s]+@[^@\s]+$`, "NAME@DOMAIN"), strings.Compare), fixed: true, doc: "The recipients."},
		{key: "smtp", form: matching(`^[^@/\s]+:\d+$`, "HOST:PORT"), fixed: true, doc: "The mail server, as HOST:PORT."},
		{key: "smtp-tls", form: oneOf("starttls", "implicit", none), option: true, doc: "The default is implicit for port 465, and otherwise starttls."},
		{key: "smtp-user", form: textForm, option: true, doc: "The user at the mail server."},
		{key: "smtp-password", form: secretForm, option: true, doc: "The user's password."},
		{key: "from", form: textForm, option: true, doc: "The sender's address. The default is the first recipient."},
		{key: "ca", form: secretForm, option: true, doc: "The certificate authorities that verify the receiver, in PEM format."},
	},
	list: func(ctx context.Context, c *Cluster, s *section) error {
		r, err := c.Admin.ListChannels(ctx, &metav1.ListChannelsRequest{})
		for _, ch := range r.GetChannels() {
			v := s.add(ch.GetName(), values{}).values
			v.set("severity", ch.GetSeverity())
			if to, server, ok := strings.Cut(ch.GetDestination(), " via "); ok {
				v["email"], v["smtp"] = strings.ReplaceAll(to, ", ", ","), server
			} else {
				v["webhook"] = fromFile + secretPath(ch.GetName(), "url")
			}
			if n := ch.GetHeartbeatSeconds(); n != 0 {
				v["heartbeat"] = durationText(time.Duration(n) * time.Second)
			}
		}
		return err
	},
	check: func(p *planner, want, _ *object) {
		v := want.values
		if v.has("webhook") == v.has("email") {
			p.at(want, "", "specify either webhook or email")
		}
		if v.has("heartbeat") && v.has("severity") {
			p.at(want, "severity", "a heartbeat channel gets no alarms: remove severity")
		}
		for _, key := range []string{"authorization", "heartbeat"} {
			p.together(want, key, "webhook")
		}
		for _, key := range []string{"smtp", "smtp-tls", "smtp-user", "from"} {
			p.together(want, key, "email")
		}
		p.together(want, "email", "smtp")
		p.together(want, "smtp-user", "smtp-password")
		p.together(want, "smtp-password", "smtp-user")
	},
	create: func(ctx context.Context, c *call) error {
		v := c.values
		q := &metav1.AddChannelRequest{Name: c.name, Severity: v["severity"], CaPem: c.secrets["ca"]}
		if v.has("email") {
			q.Email = &metav1.EmailSettings{
				To: strings.Split(v["email"], ","), From: v["from"], Smtp: v["smtp"], Tls: v["smtp-tls"], User: v["smtp-user"], PasswordSecret: c.secrets["smtp-password"],
			}
		} else {
			q.Webhook = &metav1.WebhookSettings{
				UrlSecret: c.secrets["webhook"], AuthorizationSecret: c.secrets["authorization"], HeartbeatSeconds: uint32(v.duration("heartbeat") / time.Second),
			}
		}
		return errOf(c.Admin.AddChannel(ctx, q))
	},
	remove: func(ctx context.Context, c *call) error {
		return errOf(c.Admin.RemoveChannel(ctx, &metav1.RemoveChannelRequest{Name: c.name}))
	},
}

func checkWebhook(_ values, secret string) error {
	u, err := url.Parse(secret)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" || strings.Contains(secret, " ") {
		return errors.New("expected https://HOST/PATH or http://HOST/PATH, without spaces")
	}
	return nil
}
