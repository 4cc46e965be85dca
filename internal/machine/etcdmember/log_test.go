package etcdmember

import (
	"context"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/ashlar-storage/ashlar/internal/testsupport/freeport"
)

func TestCleanStopLogsNoError(t *testing.T) {
	core, logs := observer.New(zap.WarnLevel)
	ctx, stop := context.WithCancel(t.Context())
	address := freeport.Address(t)
	if err := RunSingle(ctx, Options{Dir: t.TempDir(), Listen: address, Advertise: address, Log: zap.New(core)}, "127.0.0.1:2380", stop); err != nil {
		t.Fatal(err)
	}
	for _, e := range logs.FilterLevelExact(zap.ErrorLevel).All() {
		t.Error(e.Message, e.ContextMap())
	}
}
