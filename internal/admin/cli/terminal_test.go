package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

// TestReadHidden: the terminal does not show a password, and shows input again afterwards, also after Ctrl-C.
func TestReadHidden(t *testing.T) {
	keyboard, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Skip(err)
	}
	defer keyboard.Close()
	number, err := unix.IoctlGetInt(int(keyboard.Fd()), unix.TIOCGPTN)
	if err = errors.Join(err, unix.IoctlSetPointerInt(int(keyboard.Fd()), unix.TIOCSPTLCK, 0)); err != nil {
		t.Fatal(err)
	}
	terminal, err := os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer terminal.Close()
	fd := int(terminal.Fd())
	hidden := func() (bool, error) {
		state, err := unix.IoctlGetTermios(fd, unix.TCGETS)
		return err == nil && state.Lflag&unix.ECHO == 0, err
	}

	for _, typed := range []string{"pass word", ""} {
		ctx, interrupt := context.WithTimeout(t.Context(), time.Minute)
		go func() {
			if wait.Until(ctx, time.Millisecond, hidden) != nil || typed == "" {
				interrupt()
				return
			}
			fmt.Fprintln(keyboard, typed)
		}()
		got, err := readHidden(ctx, terminal)
		interrupt()
		if still, _ := hidden(); got != typed || errors.Is(err, context.Canceled) != (typed == "") || still {
			t.Errorf("typed %q: got %q and %v, still hidden: %v", typed, got, err, still)
		}
	}
}
