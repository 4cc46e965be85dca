//go:build e2e

package browser

import (
	"bufio"
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/emptypb"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/storage/metaclient/metatest"
)

// fake is a console with a fake metaserver, for states that the one machine of "ashlar dev" cannot have.
type fake struct {
	b *tab
	// replies has the reply of each method. Other methods reply with an empty message.
	replies      atomic.Pointer[map[string]proto.Message]
	meta, listen string
	// stop kills the console.
	stop func()
}

// fakeCluster starts a fake with the replies in a file, and points the tab at its console.
func (b *tab) fakeCluster(file string) *fake {
	f := &fake{b: b, listen: "127.0.0.1:0"}
	f.load(file)
	f.meta = metatest.Serve(b.t, nil, grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error {
		if err := s.RecvMsg(&emptypb.Empty{}); err != nil {
			return err
		}
		method, _ := grpc.MethodFromServerStream(s)
		if reply := (*f.replies.Load())[path.Base(method)]; reply != nil {
			return s.SendMsg(reply)
		}
		return s.SendMsg(&emptypb.Empty{})
	}))
	f.start()
	// Under another name than the cluster's console, or the browser would send that one's cookie.
	b.console = "http://" + strings.Replace(f.listen, "127.0.0.1", "localhost", 1)
	return f
}

// load replaces the replies with those of a file in testdata, which has one for each method of the service Admin,
// and may have one for ShowCaller.
func (f *fake) load(file string) {
	text, err := os.ReadFile(filepath.Join("testdata", file))
	e2e.Must(f.b.t, err)
	var all map[string]json.RawMessage
	e2e.Must(f.b.t, json.Unmarshal(text, &all))
	replies := map[string]proto.Message{}
	methods := metav1.File_api_meta_v1_meta_proto.Services().ByName("Admin").Methods()
	for method, reply := range all {
		if method == "ShowCaller" {
			replies[method] = &metav1.User{}
		} else {
			replies[method] = dynamicpb.NewMessage(methods.ByName(protoreflect.Name(method)).Output())
		}
		e2e.Must(f.b.t, protojson.Unmarshal(reply, replies[method]))
	}
	f.replies.Store(&replies)
}

// start starts the console, on its previous port if it had one.
func (f *fake) start() {
	t := f.b.t
	ctx, kill := context.WithCancel(context.Background())
	console := exec.CommandContext(ctx, e2e.Binary(t), "console", "--listen", f.listen, "--meta", f.meta, "--identity-dir", "")
	out, err := console.StdoutPipe()
	e2e.Must(t, err)
	e2e.Must(t, console.Start())
	f.stop = func() { kill(); _ = console.Wait() }
	t.Cleanup(f.stop)
	line, err := bufio.NewReader(out).ReadString('\n')
	e2e.Must(t, err)
	f.listen = strings.NewReplacer("ready http://", "", "/\n", "").Replace(line)
}
