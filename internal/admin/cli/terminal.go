package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/sys/unix"
	"golang.org/x/term"
)

// isTerminal reports whether a standard stream is a terminal.
func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// onTerminal reports whether a standard stream is a terminal, or stands for one in a transcript.
func onTerminal(stream any) bool {
	if t, ok := stream.(interface{ IsTerminal() bool }); ok {
		return t.IsTerminal()
	}
	return isTerminal(stream)
}

// interactive reports whether a person would see a question, and could answer it. A script that was started on a
// terminal often has it as stdin too, but hides stderr, reads JSON, or runs the command in the background.
func (inv *invocation) interactive() bool {
	in := inv.command.InOrStdin()
	return onTerminal(in) && onTerminal(inv.command.ErrOrStderr()) && !inv.JSON && !inBackground(in)
}

// inBackground reports whether a read from a terminal would suspend the process.
func inBackground(in io.Reader) bool {
	f, ok := in.(*os.File)
	if !ok {
		return false
	}
	foreground, err := unix.IoctlGetInt(int(f.Fd()), unix.TIOCGPGRP)
	return err == nil && foreground != unix.Getpgrp()
}

// readLine reads a line from a terminal, without its ending.
func readLine(ctx context.Context, in io.Reader) (string, error) {
	return awaitTyped(ctx, func() string {
		line, _ := bufio.NewReader(in).ReadString('\n') // without input, the line is empty
		return strings.TrimRight(line, "\r\n")
	})
}

// awaitTyped returns the result of read, unless ctx is done first. A read from a terminal cannot be canceled, and ends with
// the process.
func awaitTyped(ctx context.Context, read func() string) (string, error) {
	typed := make(chan string, 1)
	go func() { typed <- read() }()
	select {
	case <-ctx.Done():
		return "", ctx.Err()
	case line := <-typed:
		return line, nil
	}
}

// expectLine returns an error unless the user types want.
func expectLine(ctx context.Context, in io.Reader, want string) error {
	line, err := readLine(ctx, in)
	if err != nil || strings.TrimSpace(line) != want {
		return errors.New("not confirmed, so nothing was changed")
	}
	return nil
}

// askSecret reads a line from the terminal without showing it.
func (inv *invocation) askSecret(prompt string) (string, error) {
	_, _ = fmt.Fprintf(inv.Err, "%s: ", prompt)
	defer fmt.Fprintln(inv.Err)
	secret, err := readHidden(inv.command.Context(), inv.command.InOrStdin())
	return secret, asCallError(err)
}

// readHidden is readLine without an echo.
func readHidden(ctx context.Context, in io.Reader) (string, error) {
	f, ok := in.(*os.File)
	if !ok { // in a transcript
		return readLine(ctx, in)
	}
	fd := int(f.Fd())
	before, err := term.GetState(fd)
	if err != nil {
		return "", fmt.Errorf("cannot hide the input: %w", err)
	}
	defer term.Restore(fd, before) //nolint:errcheck // after Ctrl-C, ReadPassword does not return to do that
	return awaitTyped(ctx, func() string {
		line, _ := term.ReadPassword(fd) // without input, the line is empty
		return string(line)
	})
}

// restartTimeout replaces the context of a command after a question, so that the user's time does not count towards
// --timeout.
func (inv *invocation) restartTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), inv.Timeout)
	stop := context.AfterFunc(inv.command.Context(), cancel)
	return ctx, func() {
		stop()
		cancel()
	}
}
