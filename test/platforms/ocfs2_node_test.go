//go:build e2e

package platforms

import (
	"bufio"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// Limits that guard against a hang: of a node's life, and of one step.
const ocfsNodeMax, ocfsStepMax = 80 * time.Minute, 15 * time.Minute

var ocfsPoll = testenv.Poll{Limit: ocfsStepMax, Every: time.Second}

// ocfsNode is a VM that runs vm/guest/ocfs2.sh.
type ocfsNode struct {
	t *testing.T
	// number is 1 or 2. It is also the node's reservation key.
	number int
	// dir is shared by both nodes. It has their system disks and consoles, and the sockets of their link.
	dir       string
	conn      net.Conn
	responses *bufio.Reader
	ended     chan struct{}
}

func (n *ocfsNode) name() string      { return fmt.Sprintf("node%d", n.number) }
func (n *ocfsNode) initiator() string { return "iqn.2026-11.dev.ashlar.test:" + n.name() }

// file returns the path of a file of the node with that number.
func (n *ocfsNode) file(kind string, number int) string {
	return filepath.Join(n.dir, fmt.Sprintf("%s%d", kind, number))
}

// boot starts the VM, with the system disk of its last run. The returned function waits until it takes commands.
func (n *ocfsNode) boot() (wait func()) {
	t := n.t
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	e2e.Must(t, err)
	output, err := os.OpenFile(n.file("console", n.number), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	e2e.Must(t, err)
	defer output.Close()
	cmd := exec.Command(e2e.VMFile("run.sh"), "--ocfs2", "--timeout", strconv.Itoa(int(ocfsNodeMax.Seconds())),
		"--disk", n.file("disk", n.number), "--link", n.file("link", n.number), n.file("link", 3-n.number),
		e2e.VMFile("guest/ocfs2.sh"), strconv.Itoa(l.Addr().(*net.TCPAddr).Port), strconv.Itoa(n.number), n.initiator())
	cmd.Stdout = output
	cmd.Stderr = output
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	e2e.Must(t, cmd.Start())
	ended := make(chan struct{})
	n.ended = ended
	go func() {
		_ = cmd.Wait() // it ends by a reset or a signal
		l.Close()
		close(ended)
	}()
	t.Cleanup(func() {
		_ = cmd.Process.Signal(syscall.SIGTERM) // it may have ended
		<-ended
	})
	return func() {
		e2e.Must(t, l.SetDeadline(time.Now().Add(ocfsStepMax)))
		conn, err := l.Accept()
		if err != nil {
			t.Fatalf("%s did not start: %v", n.name(), err)
		}
		t.Cleanup(func() { conn.Close() })
		n.conn = conn
		n.responses = bufio.NewReader(conn)
	}
}

func (n *ocfsNode) running() bool {
	select {
	case <-n.ended:
		return false
	default:
		return true
	}
}

// console returns what the node has printed in all its runs.
func (n *ocfsNode) console() string {
	text, err := os.ReadFile(n.file("console", n.number))
	e2e.Must(n.t, err)
	return string(text)
}

// logConsole logs the console without the writers' progress.
func (n *ocfsNode) logConsole() {
	text := regexp.MustCompile(`@ \S+ wrote \d+\.\s+`).ReplaceAllString(n.console(), "")
	n.t.Logf("console of %s:\n%s", n.name(), text[max(0, len(text)-20000):])
}

// try runs shell commands until one fails, and returns their output. They can use the functions of guest/ocfs2.sh.
func (n *ocfsNode) try(script string) (output string, ok bool) {
	n.t.Helper()
	e2e.Must(n.t, n.conn.SetDeadline(time.Now().Add(ocfsStepMax)))
	_, err := n.conn.Write([]byte(script + "\x00"))
	e2e.Must(n.t, err)
	response, err := n.responses.ReadString(0)
	if err != nil {
		n.t.Fatalf("%s: %s: %v", n.name(), script, err)
	}
	status, output, _ := strings.Cut(strings.TrimSuffix(response, "\x00"), " ")
	return output, status == "0"
}

// sh runs shell commands that must succeed.
func (n *ocfsNode) sh(format string, args ...any) string {
	n.t.Helper()
	script := fmt.Sprintf(format, args...)
	began := time.Now()
	output, ok := n.try(script)
	if !ok {
		n.t.Fatalf("%s: %s\n%s", n.name(), script, output)
	}
	n.t.Logf("%s: %.70q: %v\n%s", n.name(), script, time.Since(began).Round(time.Second), output)
	return output
}

// put writes a file into the directory in which commands run.
func (n *ocfsNode) put(name, text string) {
	n.t.Helper()
	n.sh("cat >%s <<'END-OF-FILE'\n%s\nEND-OF-FILE", name, text)
}

// awaitPaths waits until multipath uses that many paths, of all volumes together.
func (n *ocfsNode) awaitPaths(want int) {
	n.t.Helper()
	poll := ocfsPoll
	poll.Every = 5 * time.Second // each check starts processes in the VM
	poll.Succeeds(n.t, fmt.Sprintf("%d paths on %s", want, n.name()), func() error {
		got, _ := n.try("paths")
		if got != strconv.Itoa(want) {
			return fmt.Errorf("it has %s", got)
		}
		return nil
	})
}

// ocfsWriter is a writer of testdata/ocfs2/load.py. It reports on the console, so its progress is known after a reset of its node.
type ocfsWriter struct {
	node *ocfsNode
	name string
}

// start starts a writer of a kind. Its name must be new.
func (n *ocfsNode) start(kind, name string, args ...string) ocfsWriter {
	n.t.Helper()
	n.sh("python3 load.py %s %s %s >&4 2>&4 &", kind, name, strings.Join(args, " "))
	return ocfsWriter{n, name}
}

// last returns the submatches of the writer's last report that matches pattern, or nil.
func (w ocfsWriter) last(pattern string) []string {
	all := regexp.MustCompile("@ "+w.name+" "+pattern).FindAllStringSubmatch(w.node.console(), -1)
	if all == nil {
		return nil
	}
	return all[len(all)-1]
}

// written returns the number of writes that were acknowledged.
func (w ocfsWriter) written() int {
	report := w.last(`wrote (\d+)\.`)
	if report == nil {
		return 0
	}
	count, err := strconv.Atoi(report[1])
	e2e.Must(w.node.t, err)
	return count
}

// await waits for a condition, during which the writer and its node must not fail.
func (w ocfsWriter) await(what string, holds func() bool) {
	t := w.node.t
	t.Helper()
	ocfsPoll.Eventually(t, w.name+" "+what, func() bool {
		failure := w.last("failed.*")
		if failure != nil || !w.node.running() {
			t.Fatalf("%s has ended: %q; its node is running: %v", w.name, failure, w.node.running())
		}
		return holds()
	})
}

// ocfsProgress waits until each writer has completed writes that began after the call.
func ocfsProgress(writers ...ocfsWriter) {
	for _, w := range writers {
		w.node.t.Helper()
		from := w.written()
		w.await("to continue", func() bool { return w.written() >= from+3 })
	}
}

// verify checks the acknowledged files of a writer on the other node.
func (n *ocfsNode) verify(w ocfsWriter) {
	n.t.Helper()
	n.sh("python3 load.py verify %s %d", w.name, w.written())
}
