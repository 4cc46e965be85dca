package console

import (
	"context"
	"html"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path"
	"regexp"
	"strings"
	"sync"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/metaclient/metatest"
)

// fake is a console with a metaserver whose replies the test sets.
type fake struct {
	t *testing.T
	c *Console

	mu sync.Mutex
	// replies has for each method a message in text format, an error, or a function that returns an error for some requests.
	// The default is an empty message.
	replies map[string]any
	// requests has the last request of each method.
	requests map[string]proto.Message
}

// newFake returns a fake whose visitor is an admin.
func newFake(t *testing.T) *fake {
	f := &fake{t: t, replies: map[string]any{}, requests: map[string]proto.Message{}}
	var err error
	f.c, err = Listen(Options{Listen: "127.0.0.1:0", Metaservers: []string{metatest.Serve(t, nil, grpc.UnknownServiceHandler(f.handle))}})
	check(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithCancel(context.Background())
		cancel()
		check(t, f.c.Run(ctx))
	})
	f.as("admin")
	return f
}

func (f *fake) handle(_ any, s grpc.ServerStream) error {
	method, _ := grpc.MethodFromServerStream(s)
	d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(strings.ReplaceAll(method[1:], "/", ".")))
	if err != nil {
		return err
	}
	request := dynamicpb.NewMessage(d.(protoreflect.MethodDescriptor).Input())
	reply := dynamicpb.NewMessage(d.(protoreflect.MethodDescriptor).Output())
	if err := s.RecvMsg(request); err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.requests[path.Base(method)] = request
	switch r := f.replies[path.Base(method)].(type) {
	case error:
		return r
	case func(proto.Message) error:
		if err := r(request); err != nil {
			return err
		}
	case string:
		if err := prototext.Unmarshal([]byte(r), reply); err != nil {
			f.t.Errorf("the reply of %s: %v", method, err)
		}
	}
	return s.SendMsg(reply)
}

func (f *fake) reply(method string, reply any) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.replies[method] = reply
}

func (f *fake) as(role string) { f.reply("ShowCaller", `name: "anna" role: "`+role+`"`) }

// called checks the last request of a method since the last check. want is in text format, or "none".
func (f *fake) called(method, want string) {
	f.t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	got := f.requests[method]
	delete(f.requests, method)
	if got == nil || want == "none" {
		if got != nil || want != "none" {
			f.t.Errorf("%s: %v, want %s", method, got, want)
		}
		return
	}
	wanted := got.ProtoReflect().New().Interface()
	check(f.t, prototext.Unmarshal([]byte(want), wanted))
	if !proto.Equal(got, wanted) {
		f.t.Errorf("%s: %v, want %s", method, got, want)
	}
}

var markup = regexp.MustCompile(`<[^>]*>`)

// see requests a page, and checks that its text has each of the texts, and none of those that begin with "!". With a form,
// given as a query string, it posts that and follows a redirect.
func (f *fake) see(target, form string, texts ...string) *httptest.ResponseRecorder {
	f.t.Helper()
	var values url.Values
	if form != "" {
		var err error
		values, err = url.ParseQuery(form)
		check(f.t, err)
	}
	w := visitWith(f.t, f.c, "", target, values)
	if w.Code == http.StatusSeeOther {
		w = visitWith(f.t, f.c, "", resolve(f.t, "/", w.Header().Get("Location")), nil)
	}
	page := strings.Join(strings.Fields(html.UnescapeString(markup.ReplaceAllString(w.Body.String(), " "))), " ")
	for _, want := range append(texts, "!Cannot render") {
		if part, absent := strings.CutPrefix(want, "!"); strings.Contains(page, part) == absent {
			f.t.Errorf("%s %s: want %q in: %s", target, form, want, page)
		}
	}
	return w
}

func TestMay(t *testing.T) {
	for _, c := range []struct{ role, access, want string }{
		{"viewer", "open", "CheckStop"},
		{"operator", "closed", "CheckStop SetMaintenance"},
		{"admin", "closed", "CheckStop SetMaintenance StartUpgrade AddChannel"},
		{"", "mixed", "CheckStop SetMaintenance StartUpgrade"},
		{"", "open", "CheckStop SetMaintenance StartUpgrade AddChannel"},
	} {
		v := &visit{c: &Console{}, User: &metav1.User{Name: c.role, Role: c.role}, health: &metav1.ClusterStatusReply{Access: c.access}}
		var got []string
		for _, call := range []string{"CheckStop", "SetMaintenance", "StartUpgrade", "AddChannel"} {
			if v.May(call) {
				got = append(got, call)
			}
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%+v: %v", c, got)
		}
	}
}
