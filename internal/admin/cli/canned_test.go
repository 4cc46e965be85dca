package cli_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"strings"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/testsupport/transcript"
)

// cannedAddress is the default of --meta. It is in the simulated network.
const cannedAddress = "127.0.0.1:7400"

// registerCannedSteps adds steps for transcripts without a cluster:
//
//	reply METHOD [REPLY...]   sets the replies of a method, from the arguments or from the lines of the input; the last is
//	                          repeated. A reply is a message in text format, "error CODE TEXT", or "hang"
//	requests METHOD           prints the requests since the last such step
//
// A method without replies is unimplemented, as in an older release.
func registerCannedSteps() {
	transcript.Register("reply", transcript.Verb{MinArgs: 1, Run: setReplies})
	transcript.Register("requests", transcript.Verb{MinArgs: 1, Run: printRequests})
}

// cannedServers holds the *cannedServer of each *transcript.Script.
var cannedServers sync.Map

type cannedServer struct {
	script *transcript.Script

	mu       sync.Mutex
	replies  map[string][]string
	requests map[string][]proto.Message
}

func cannedServerOf(script *transcript.Script) *cannedServer {
	s := &cannedServer{script: script, replies: map[string][]string{}, requests: map[string][]proto.Message{}}
	known, running := cannedServers.LoadOrStore(script, s)
	if running {
		return known.(*cannedServer)
	}
	listener, err := network.Listen(cannedAddress)
	if err != nil {
		script.TB().Fatal(err)
	}
	server := grpc.NewServer(grpc.UnknownServiceHandler(s.handle))
	go server.Serve(listener)
	script.TB().Cleanup(server.Stop)
	return s
}

func setReplies(c *transcript.Call) error {
	replies := c.Args[1:]
	if len(replies) == 0 {
		replies = strings.Split(strings.TrimSpace(c.Input), "\n")
	}
	s := cannedServerOf(c.Script)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.replies[c.Args[0]] = replies
	return nil
}

func printRequests(c *transcript.Call) error {
	s := cannedServerOf(c.Script)
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, request := range s.requests[c.Args[0]] {
		text, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(request)
		if err != nil {
			return err
		}
		var compact bytes.Buffer // protojson varies its spaces
		if err := json.Compact(&compact, text); err != nil {
			return err
		}
		fmt.Fprintln(c.Stdout, &compact)
	}
	delete(s.requests, c.Args[0])
	return nil
}

func receiveAll(stream grpc.ServerStream, kind protoreflect.MessageDescriptor) ([]proto.Message, error) {
	var all []proto.Message
	for {
		request := dynamicpb.NewMessage(kind)
		err := stream.RecvMsg(request)
		if errors.Is(err, io.EOF) {
			return all, nil
		}
		if err != nil {
			return nil, err
		}
		all = append(all, request)
	}
}

// next records the messages of a call, and returns its reply.
func (s *cannedServer) next(method string, requests []proto.Message) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requests[method] = append(s.requests[method], requests...)
	replies := s.replies[method]
	if len(replies) == 0 {
		return "error UNIMPLEMENTED unknown method " + method
	}
	if len(replies) > 1 {
		s.replies[method] = replies[1:]
	}
	return replies[0]
}

func (s *cannedServer) handle(_ any, stream grpc.ServerStream) error {
	full, _ := grpc.MethodFromServerStream(stream)
	found, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(strings.ReplaceAll(full[1:], "/", ".")))
	if err != nil {
		return err
	}
	method := found.(protoreflect.MethodDescriptor)
	requests, err := receiveAll(stream, method.Input())
	if err != nil {
		return err
	}
	text := s.next(path.Base(full), requests)
	if text == "hang" {
		<-stream.Context().Done()
		return stream.Context().Err()
	}
	if failure, ok := strings.CutPrefix(text, "error "); ok {
		name, message, _ := strings.Cut(failure, " ")
		var code codes.Code
		s.check(full, code.UnmarshalJSON(fmt.Appendf(nil, "%q", name)))
		return status.Error(code, message)
	}
	reply := dynamicpb.NewMessage(method.Output())
	s.check(full, prototext.Unmarshal([]byte(text), reply))
	return stream.SendMsg(reply)
}

func (s *cannedServer) check(method string, err error) {
	if err != nil {
		s.script.TB().Errorf("the reply of %s: %v", method, err)
	}
}
