package csi

import (
	"bytes"
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"google.golang.org/grpc"
)

func TestServe(t *testing.T) {
	o := Options{Socket: filepath.Join(t.TempDir(), "s"), HealthListen: "127.0.0.1:0", Log: zap.NewNop()}
	if err := os.WriteFile(o.Socket, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := Serve(t.Context(), o); err == nil || !strings.Contains(err.Error(), "not a socket") {
		t.Fatalf("over a file: %v", err)
	}
	o.Socket += "2"
	stale, err := net.ListenUnix("unix", &net.UnixAddr{Name: o.Socket})
	if err != nil {
		t.Fatal(err)
	}
	stale.SetUnlinkOnClose(false)
	if err := stale.Close(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- Serve(ctx, o) }()
	for responds(ctx, o.Socket) != nil {
		select {
		case err := <-done:
			t.Fatalf("over the socket of a killed driver: %v", err)
		case <-time.After(5 * time.Millisecond):
		}
	}
	if err := Serve(ctx, o); err == nil || !strings.Contains(err.Error(), "another process") {
		t.Errorf("beside a running driver: %v", err)
	}
	cancel()
	if err := <-done; err != nil || responds(t.Context(), o.Socket) == nil {
		t.Errorf("the driver did not stop cleanly: %v", err)
	}
}

func TestStopAbandonsHungCall(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	socket, err := listen(t.Context(), path)
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	server := grpc.NewServer(grpc.UnknownServiceHandler(func(any, grpc.ServerStream) error {
		stop()
		<-t.Context().Done()
		return nil
	}))
	go func() { _ = responds(t.Context(), path) }()
	if err := serveCalls(ctx, server, socket, time.Millisecond); err != nil {
		t.Error(err)
	}
}

func TestLogHasNoSecrets(t *testing.T) {
	var out bytes.Buffer
	log := callLog{zap.New(zapcore.NewCore(zapcore.NewJSONEncoder(zap.NewProductionEncoderConfig()), zapcore.AddSync(&out), zap.DebugLevel))}
	secret := map[string]string{"key": "hush"}
	request := &spec.NodeStageVolumeRequest{
		VolumeId: "the-volume", Secrets: secret, PublishContext: secret, VolumeCapability: &spec.VolumeCapability{
			AccessType: &spec.VolumeCapability_Mount{Mount: &spec.VolumeCapability_MountVolume{MountFlags: []string{"hush"}}},
		},
	}
	for _, result := range []error{nil, errors.New("the-reason")} {
		_, err := log.unary(t.Context(), request, &grpc.UnaryServerInfo{FullMethod: spec.Node_NodeStageVolume_FullMethodName},
			func(context.Context, any) (any, error) {
				return &spec.ControllerPublishVolumeResponse{PublishContext: secret}, result
			})
		if !errors.Is(err, result) {
			t.Error(err)
		}
	}
	if text := out.String(); strings.Contains(text, "hush") || strings.Count(text, "the-volume") != 2 || !strings.Contains(text, "the-reason") {
		t.Error(text)
	}
}
