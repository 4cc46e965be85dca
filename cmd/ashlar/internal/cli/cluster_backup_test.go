package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/metaclient/metatest"
)

// backupFake is a metaserver that has a backup, and takes one.
type backupFake struct {
	metav1.UnimplementedAdminServer
	file  []byte
	older bool
	// standby: it takes no file.
	standby bool
	refusal error
	cut     bool // a backup ends before its end
}

func (f *backupFake) description() *metav1.BackupFile {
	return &metav1.BackupFile{ClusterId: "abcd", Records: 7, TimeUnixMs: 1}
}

func (f *backupFake) ListGateways(context.Context, *metav1.ListGatewaysRequest) (*metav1.ListGatewaysReply, error) {
	return &metav1.ListGatewaysReply{}, nil
}

func (f *backupFake) Backup(_ *metav1.BackupRequest, s grpc.ServerStreamingServer[metav1.BackupReply]) error {
	for _, b := range f.file {
		if err := s.Send(&metav1.BackupReply{Data: []byte{b}}); err != nil || f.cut {
			return err
		}
	}
	return s.Send(&metav1.BackupReply{File: f.description()})
}

func (f *backupFake) Restore(s grpc.BidiStreamingServer[metav1.RestoreRequest, metav1.RestoreReply]) error {
	if f.standby {
		return metatest.Standby("")
	}
	if f.refusal != nil {
		return f.refusal
	}
	f.file = nil
	for {
		m, err := s.Recv()
		if errors.Is(err, io.EOF) {
			return s.Send(&metav1.RestoreReply{File: f.description(), Done: 7})
		}
		if err != nil {
			return err
		}
		f.file, f.older = append(f.file, m.GetData()...), m.GetOlder()
	}
}

func TestBackup(t *testing.T) {
	f := &backupFake{file: []byte("all records")}
	meta, name := metatest.Serve(t, f), filepath.Join(t.TempDir(), "records.gz")
	stdout, stderr, err := run(t, meta, "cluster", "backup", name, "-o", "json")
	var o backupOut
	if err := errors.Join(err, json.Unmarshal([]byte(stdout), &o)); err != nil {
		t.Fatal(err, stdout)
	}
	if o != (backupOut{File: name, SizeBytes: 11, Records: 7, ClusterID: "abcd", TimeUnixMs: 1}) || !strings.Contains(stderr, "seal-key-file") {
		t.Errorf("%+v %s", o, stderr)
	}
	if b, err := os.ReadFile(name); err != nil || !bytes.Equal(b, f.file) {
		t.Errorf("%q %v", b, err)
	}
	if _, _, err := run(t, meta, "cluster", "backup", name); err == nil || !strings.Contains(err.Error(), "--force") {
		t.Errorf("over a file: %v", err)
	}
	f.file = []byte("other records")
	if _, _, err := run(t, meta, "cluster", "backup", name, "--force"); err != nil {
		t.Error(err)
	}
	if stdout, _, err := run(t, meta, "cluster", "backup", "-"); err != nil || stdout != "other records" {
		t.Errorf("to stdout: %q %v", stdout, err)
	}
	f.cut = true
	if _, _, err := run(t, meta, "cluster", "backup", name, "--force"); err == nil {
		t.Error("a backup that was cut off")
	}
	if b, _ := os.ReadFile(name); string(b) != "other records" {
		t.Errorf("after a backup that was cut off: %q", b)
	}
	if left, _ := os.ReadDir(filepath.Dir(name)); len(left) != 1 {
		t.Errorf("left: %v", left)
	}
}

func TestRestore(t *testing.T) {
	t.Parallel()
	name := filepath.Join(t.TempDir(), "records.gz")
	want := bytes.Repeat([]byte("all records"), 100_000)
	if err := os.WriteFile(name, want, 0o600); err != nil {
		t.Fatal(err)
	}
	f := &backupFake{}
	taker, standby := metatest.Serve(t, f), metatest.Serve(t, &backupFake{standby: true})
	stdout, _, err := run(t, standby+","+taker, "cluster", "restore", name, "--older")
	if err != nil || !strings.Contains(stdout, "abcd") || !f.older || !bytes.Equal(f.file, want) {
		t.Errorf("%v %s %v %d", err, stdout, f.older, len(f.file))
	}
	f.refusal = status.Error(codes.FailedPrecondition, "the cluster has its records")
	if _, _, err := run(t, taker, "cluster", "restore", name); err == nil || err.Error() != "the cluster has its records" {
		t.Error(err)
	}
	if _, _, err := run(t, standby, "cluster", "restore", name, "--timeout", "1s"); err == nil || !strings.Contains(err.Error(), "no metaserver accepted the backup") {
		t.Error(err)
	}
	if _, _, err := run(t, taker, "cluster", "restore", name+"x"); !errors.Is(err, os.ErrNotExist) {
		t.Error(err)
	}
}
