package machine

import (
	"encoding/json"
	"os"
	"testing"
)

// Root sends signals to State.PID, so the user of the service must not be able to choose it.
func TestStatusTakesPIDFromKernel(t *testing.T) {
	c := &Config{Dir: t.TempDir()}
	var socket statusSocket
	err := socket.listen(c)
	l := socket.listener.Load()
	check(t, err)
	defer l.Close()
	go func() {
		if conn, err := l.Accept(); err == nil {
			_ = json.NewEncoder(conn).Encode(&State{Running: true, PID: os.Getpid() + 1}) // Status reports errors
			_ = conn.Close()
		}
	}()
	s, err := Status(c)
	check(t, err)
	if s.PID != os.Getpid() {
		t.Errorf("PID %d, want %d", s.PID, os.Getpid())
	}
	if !c.HasRun() || c.ForgetRun() != nil || c.HasRun() {
		t.Error("the socket does not show whether a supervisor has run")
	}
}
