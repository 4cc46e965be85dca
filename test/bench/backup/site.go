package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/freeport"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/test/bench/internal/host"
)

// site is a cluster, perhaps with an S3 server and a repository there.
type site struct {
	binary, dir string
	c           *cluster.Cluster
	// s3 is nil without a repository. endpoint is its URL, and keys its credentials as environment variables.
	s3       *exec.Cmd
	endpoint string
	keys     []string
	closers  []func()
}

// withSite runs f with a new cluster of a binary.
func (b *bench) withSite(ctx context.Context, binary string, f func(*site) error) (err error) {
	s := &site{binary: binary}
	if s.dir, err = os.MkdirTemp(b.dir, "site-"); err != nil {
		return err
	}
	if s.c, err = cluster.Start(ctx, cluster.Options{Binary: binary, Dir: filepath.Join(s.dir, "dev"), Volume: "demo=16MiB"}); err != nil {
		return err
	}
	err = f(s)
	for _, closer := range s.closers {
		closer()
	}
	return errors.Join(err, s.c.Stop(), os.RemoveAll(s.dir))
}

// withRepository runs f with a new cluster that has a repository.
func (b *bench) withRepository(ctx context.Context, f func(*site) error) error {
	return b.withSite(ctx, b.binary, func(s *site) error {
		if err := s.startS3(ctx, b.versitygw); err != nil {
			return err
		}
		credentials := filepath.Join(s.dir, "credentials")
		if err := os.WriteFile(credentials, []byte(strings.Join(s.keys, "\n")+"\n"), 0o600); err != nil {
			return err
		}
		_, err := s.c.Admin(ctx, "repository", "add", "bench", "s3://bench/ashlar", "--endpoint", s.endpoint, "--credentials-file", credentials,
			"--key-file", filepath.Join(s.dir, "key"))
		if err != nil {
			return err
		}
		return f(s)
	})
}

// startS3 starts versitygw on loopback, with the bucket "bench".
func (s *site) startS3(ctx context.Context, program string) error {
	port, err := freeport.Find(1)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(s.objects(""), 0o700); err != nil {
		return err
	}
	address := fmt.Sprint("127.0.0.1:", port)
	secret := rand.Text()
	s.endpoint = "http://" + address
	s.keys = []string{"AWS_ACCESS_KEY_ID=bench", "AWS_SECRET_ACCESS_KEY=" + secret}
	s.s3 = exec.CommandContext(ctx, program, "--port", address, "--keep-alive", "--quiet", "posix", filepath.Dir(s.objects("")))
	s.s3.Env = []string{"ROOT_ACCESS_KEY=bench", "ROOT_SECRET_KEY=" + secret}
	s.s3.Stderr = os.Stderr
	s.s3.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := s.s3.Start(); err != nil {
		return err
	}
	s.closers = append(s.closers, func() {
		_ = s.s3.Process.Kill()
		_ = s.s3.Wait()
	}) // it ends by being killed
	return cluster.AwaitPort(ctx, address, time.Minute)
}

// objects returns the directory with the objects below a prefix.
func (s *site) objects(prefix string) string { return filepath.Join(s.dir, "s3", "bench", prefix) }

// stored returns the size of the objects below a prefix.
func (s *site) stored(prefix string) (total int64, err error) {
	err = filepath.WalkDir(s.objects(prefix), func(_ string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		info, err := d.Info()
		if err == nil {
			total += info.Size()
		}
		return err
	})
	return total, err
}

// newVolume creates a volume and logs in to it.
func (s *site) newVolume(ctx context.Context, name string, pieces int) (*initiator.Session, error) {
	meta, err := metaclient.Dial(s.c.Meta, metaclient.Options{})
	if err != nil {
		return nil, err
	}
	defer meta.Close()
	client, session, err := host.NewVolume(ctx, meta.Admin(), s.c.Portals[0], name, uint64(pieces)*mib)
	s.closers = append(s.closers, client.Close)
	return session, err
}

// processes are those whose CPU time is shown. The command is ashlar's command line, or restic.
var processes = []string{"command", "worker", "metaserver", "chunkserver", "S3"}

// sample is the cost of one command.
type sample struct {
	took time.Duration
	cpu  map[string]time.Duration
	// stored is the growth of the repository in bytes, and memory the peak RSS of the command.
	stored, memory int64
	out            []byte
}

func (s *site) cpu() (map[string]time.Duration, error) {
	out := map[string]time.Duration{}
	for _, name := range processes[1:] {
		pids := s.c.PIDs(name)
		if name == "S3" && s.s3 != nil {
			pids = []int{s.s3.Process.Pid}
		}
		var err error
		if out[name], err = cluster.CPU(pids); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// measure runs a command. It first writes out the page cache, so that an earlier command costs it nothing.
func (s *site) measure(cmd *exec.Cmd) (m sample, err error) {
	syscall.Sync()
	before, err := s.cpu()
	if err != nil {
		return m, err
	}
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	began := time.Now()
	if m.out, err = cmd.Output(); err != nil {
		return m, fmt.Errorf("%s: %w\n%s", cmd, err, &stderr)
	}
	m.took = time.Since(began)
	if bytes.Contains(stderr.Bytes(), []byte("passes through the metaserver")) {
		return m, fmt.Errorf("%s has not used a worker:\n%s", cmd, &stderr)
	}
	if m.cpu, err = s.cpu(); err != nil {
		return m, err
	}
	for name := range m.cpu {
		m.cpu[name] -= before[name]
	}
	m.cpu["command"] = cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	m.memory = cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss << 10
	return m, nil
}

// ashlar measures a command of the cluster.
func (s *site) ashlar(ctx context.Context, args ...string) (sample, error) {
	cmd := exec.CommandContext(ctx, s.binary, args...)
	cmd.Env = append(os.Environ(), "ASHLAR_META="+strings.Join(s.c.Meta, ","))
	return s.measure(cmd)
}

// restic measures a command of restic on a repository below a prefix.
func (s *site) restic(ctx context.Context, program, prefix string, args ...string) (sample, error) {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir = filepath.Dir(s.dir)
	cmd.Env = append([]string{
		"RESTIC_REPOSITORY=s3:" + s.endpoint + "/bench/" + prefix, "RESTIC_PASSWORD=bench", "RESTIC_CACHE_DIR=" + filepath.Join(s.dir, "cache"),
		"AWS_DEFAULT_REGION=us-east-1", "HOME=" + s.dir, "TMPDIR=" + s.dir,
	}, s.keys...)
	return s.measure(cmd)
}

var peakRSS = regexp.MustCompile(`VmHWM:\s+(\d+) kB`)

// workerMemory returns the peak RSS of the worker, in MiB.
func (s *site) workerMemory() (int, error) {
	pid, err := s.c.PID("worker-1")
	if err != nil {
		return 0, err
	}
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	m := peakRSS.FindSubmatch(text)
	if m == nil {
		return 0, errors.Join(err, errors.New("the worker's status has no VmHWM"))
	}
	kib, err := strconv.Atoi(string(m[1]))
	return kib >> 10, err
}
