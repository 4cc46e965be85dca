package console

import (
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestChannels(t *testing.T) {
	f := newFake(t)
	f.reply("ListChannels", `channels { name: "chat" destination: "https://chat.test" failing: true last_error: "status 500" queued: 2 }`)
	f.see("/notifications", "", "https://chat.test", "status 500", "all alarms failing 2 waiting never")
	f.reply("TestChannel", `error: "connection refused"`)
	f.see("/notifications", "do=test&channel=chat", "was not delivered: connection refused", "!has accepted")
	f.reply("TestChannel", ``)
	f.see("/notifications", "do=test&channel=chat", "has accepted the test message")
	f.called("TestChannel", `name: "chat"`)
	f.see("/remove?kind=channel&name=chat", "do=remove&typed=no", "Nothing was changed", "ashlar cluster notify remove chat")
	f.called("RemoveChannel", "none")
	f.see("/remove?kind=channel&name=chat", "do=remove&typed=chat", "Channel removed")
	f.called("RemoveChannel", `name: "chat"`)
	f.as("operator")
	f.see("/notifications", "", "status 500", "Only an admin", "!Add webhook", "!Test chat")
}

func TestChannelSecretsAreNotShown(t *testing.T) {
	f := newFake(t)
	const webhook = `webhook { url_secret: "https://chat.test/hush" authorization_secret: "hush" `
	for form, request := range map[string]string{
		"do=webhook&url=https://chat.test/hush&authorization=hush&severity=critical":             `severity: "critical" ` + webhook + `}`,
		"do=webhook&url=https://chat.test/hush&authorization=hush&severity=warning&heartbeat=5m": webhook + `heartbeat_seconds: 300 }`,
		"do=email&to=a@x.test,+b@x.test&smtp=x.test:587&user=u&password=+hush&ca=PEM": `ca_pem: "PEM"
			email { to: "a@x.test" to: "b@x.test" smtp: "x.test:587" user: "u" password_secret: " hush" }`,
	} {
		f.reply("AddChannel", ``)
		added := f.see("/notifications", form+"&name=mine", "Channel added").Body.String()
		f.called("AddChannel", `name: "mine" `+request)
		f.reply("AddChannel", status.Error(codes.AlreadyExists, "the name is taken"))
		refused := f.see("/notifications", form+"&name=mine", "The name is taken").Body.String()
		if strings.Contains(added+refused, "hush") || strings.Count(refused, `value="mine"`) != 1 {
			t.Errorf("%s: a page has the secret, or the form is not refilled: %s", form, refused)
		}
	}
}
