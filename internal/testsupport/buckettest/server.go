package buckettest

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// ServerVariable names the environment variable that replaces versitygw by another server. Its value is
// http[s]://KEY:SECRET@HOST:PORT/BUCKET[?region=REGION]. The bucket must exist, and tests leave their objects in it.
const ServerVariable = "E2E_S3"

// Server is an S3 server with a bucket.
type Server struct {
	Endpoint, Region, Bucket     string
	AccessKeyID, AccessKeySecret string
}

// StartServer runs versitygw on loopback until the test ends, or returns the server in ServerVariable.
func StartServer(t testing.TB) *Server {
	t.Helper()
	if value := os.Getenv(ServerVariable); value != "" {
		u, err := url.Parse(value)
		if err != nil || u.User == nil || len(u.Path) < 2 {
			t.Fatalf("%s must be http://KEY:SECRET@HOST:PORT/BUCKET", ServerVariable)
		}
		secret, _ := u.User.Password()
		return &Server{
			Endpoint: u.Scheme + "://" + u.Host, Region: cmp.Or(u.Query().Get("region"), "us-east-1"), Bucket: strings.Trim(u.Path, "/"),
			AccessKeyID: u.User.Username(), AccessKeySecret: secret,
		}
	}
	return startLocal(t)
}

func startLocal(t testing.TB, env ...string) *Server {
	t.Helper()
	s := &Server{Region: "us-east-1", Bucket: "backups", AccessKeyID: "ashlar-test", AccessKeySecret: rand.Text()}
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, s.Bucket), 0o700); err != nil {
		t.Fatal(err)
	}
	var err error
	for range 3 { // another process may take the port first
		if err = s.start(t, dir, env); err == nil {
			return s
		}
	}
	t.Fatal(err)
	return nil
}

func (s *Server) start(t testing.TB, dir string, env []string) error {
	l := listen(t)
	address := l.Addr().String()
	if err := l.Close(); err != nil {
		return err
	}
	s.Endpoint = "http://" + address
	var output strings.Builder
	ctx, cancel := context.WithCancel(context.Background())
	cmd := exec.CommandContext(ctx, testenv.Tool(t, "versitygw"), "--port", address, "--keep-alive", "--quiet", "posix", dir)
	cmd.Env = append([]string{"ROOT_ACCESS_KEY=" + s.AccessKeyID, "ROOT_SECRET_KEY=" + s.AccessKeySecret}, env...)
	cmd.Stdout = &output
	cmd.Stderr = &output
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		cancel()
		return err
	}
	exited := make(chan struct{})
	go func() {
		defer close(exited)
		_ = cmd.Wait() // it ends by being killed
	}()
	stop := func() {
		cancel()
		<-exited
	}
	t.Cleanup(stop)
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); {
		if conn, err := new(net.Dialer).DialContext(ctx, "tcp", address); err == nil {
			return conn.Close()
		}
		select {
		case <-exited:
			return fmt.Errorf("versitygw has exited: %s", &output)
		case <-time.After(10 * time.Millisecond):
		}
	}
	stop()
	return fmt.Errorf("versitygw does not listen: %s", &output)
}

func listen(t testing.TB) net.Listener {
	l, err := new(net.ListenConfig).Listen(context.Background(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// NewConfig returns the configuration of a new, empty prefix.
func (s *Server) NewConfig() bucket.Config {
	return bucket.Config{
		URL: "s3://" + s.Bucket + "/test-" + strings.ToLower(rand.Text()[:12]), Endpoint: s.Endpoint, Region: s.Region,
		AccessKeyID: s.AccessKeyID, AccessKeySecret: s.AccessKeySecret,
	}
}

// CredentialsFile writes a file for --credentials-file and returns its path.
func (s *Server) CredentialsFile(t testing.TB) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "credentials")
	text := fmt.Sprintf("AWS_ACCESS_KEY_ID=%s\nAWS_SECRET_ACCESS_KEY=%s\n", s.AccessKeyID, s.AccessKeySecret)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}
