package imagefile

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"regexp"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/base/format"
)

const (
	// qemuMemoryMax bounds the memory of qemu-img, in bytes. It is enough to check a qcow2 file of 32 TiB.
	qemuMemoryMax = 2 << 30
	// qemu-img gets qemuSecondsMin of CPU time, and a second for each qemuBytesPerSecond of the disk.
	qemuSecondsMin, qemuBytesPerSecond = 30, 2 << 20
)

// convert inspects an image, has qemu-img write it to a sparse temporary file, and makes that the innermost layer.
func (im *Image) convert(ctx context.Context, f *imageFormat) error {
	fixedVHD := f.name == "vhd" && !f.is(im.head) // it needs no conversion
	if _, err := exec.LookPath("qemu-img"); err != nil && !fixedVHD {
		return fmt.Errorf("%s is a %s image, and qemu-img is not installed: install it (qemu-utils), or use a raw image", im.subject(), f.title)
	}
	if im.file == nil {
		if err := im.spool(); err != nil {
			return err
		}
	}
	if f.name == "vhd" && im.isFixedVHD() {
		im.Size -= sector
		return im.peek()
	}
	if fixedVHD {
		return fmt.Errorf("%s has no VHD footer, so it is truncated: %s. If it is a raw image, %s", im.subject(), again, im.asRaw())
	}
	in := &inspector{f: im.file, size: im.Size, canceled: ctx.Err}
	f.inspect(in)
	if in.err != nil {
		return fmt.Errorf("%s, a %s image, %w", im.subject(), f.title, in.err)
	}
	if im.o.VolumeSize > 0 && in.disk > im.o.VolumeSize {
		return fmt.Errorf("%s is %s, which exceeds --size: omit --size", im.Name, format.Size(in.disk))
	}
	if in.largeSectors {
		return im.copyVHDX(in)
	}
	// A null backing file is a second safeguard against reading other files.
	input := `json:{` + f.driver + `,"backing":null,"file":{"filename":"/dev/fd/3"}}`
	im.qemuSeconds = qemuSecondsMin + min(in.disk/qemuBytesPerSecond, math.MaxInt32)
	if in.checkable {
		if err := im.check(ctx, input); err != nil {
			return err
		}
	}
	return im.writeRaw(ctx, f, input)
}

// writeRaw runs qemu-img convert.
func (im *Image) writeRaw(ctx context.Context, f *imageFormat, input string) error {
	out, err := im.temporary()
	if err != nil {
		return err
	}
	im.o.Note("%s is a %s image: converting it in %s (TMPDIR)", im.subject(), f.title, os.TempDir())
	said, err := im.qemuImg(ctx, percentWriter{im}, []*os.File{im.file, out}, "convert", "-p", "-O", formatRaw, input, "/dev/fd/4")
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case err != nil && overFileSize.MatchString(said+err.Error()):
		return tooLarge(fmt.Errorf("%q, %w", said, err))
	case err != nil && outOfSpace.MatchString(said+err.Error()):
		return noSpace(fmt.Errorf("%q, %w", said, err))
	case err != nil:
		return im.qemuError(said, err)
	}
	return im.readConverted(out)
}

// readConverted replaces the image by its raw disk.
func (im *Image) readConverted(out *os.File) error {
	if err := im.verify(); err != nil {
		return err
	}
	_ = im.file.Close() // frees the space of a spooled image early
	if err := im.readFile(out); err != nil {
		return err
	}
	return im.peek()
}

// outOfSpace matches ENOSPC and EDQUOT in the output of qemu-img, which is not localized. overFileSize matches EFBIG and SIGXFSZ.
var (
	outOfSpace   = regexp.MustCompile(`(?i)no space left|quota exceeded`)
	overFileSize = regexp.MustCompile(`(?i)file too large|file size limit`)
)

// check runs qemu-img check. Leaked clusters do no harm.
func (im *Image) check(ctx context.Context, input string) error {
	const corrupt, leaked = 2, 3
	said, err := im.qemuImg(ctx, io.Discard, []*os.File{im.file}, "check", input)
	var exit *exec.ExitError
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case err == nil, errors.As(err, &exit) && exit.ExitCode() == leaked:
		return nil
	case exit != nil && exit.ExitCode() == corrupt:
		first, _, _ := strings.Cut(said, "\n")
		return fmt.Errorf("%s is damaged (qemu-img check: %q): %s, or repair a copy with qemu-img check -r all FILE", im.subject(), first, again)
	}
	return im.qemuError(said, err)
}

// inputName matches the ways in which qemu-img names its input.
var inputName = regexp.MustCompile(`json:\{.*\}|/dev/fd/3`)

// qemuImg runs qemu-img with files as descriptors 3 and up, and returns the start of its error output.
func (im *Image) qemuImg(ctx context.Context, stdout io.Writer, files []*os.File, args ...string) (string, error) {
	var said firstBytes
	// The shell sets the limits before qemu-img starts, which Go cannot do.
	script := fmt.Sprintf(`ulimit -Sc 0 && ulimit -Sd %d && ulimit -St %d && exec qemu-img "$@"`,
		withinLimit(unix.RLIMIT_DATA, qemuMemoryMax)>>10, withinLimit(unix.RLIMIT_CPU, im.qemuSeconds))
	c := exec.CommandContext(ctx, "/bin/sh", append([]string{"-c", script, "sh"}, args...)...)
	c.ExtraFiles = files
	c.Stdout = stdout
	c.Stderr = &said
	err := c.Run()
	return inputName.ReplaceAllLiteralString(string(bytes.TrimSpace(said)), "FILE"), err
}

// withinLimit lowers a value to the limit that this process has for a resource.
func withinLimit(resource int, value uint64) uint64 {
	var own unix.Rlimit
	if err := unix.Getrlimit(resource, &own); err != nil {
		return value
	}
	return min(value, own.Cur)
}

// overLimit matches how qemu-img fails at its limits.
var overLimit = regexp.MustCompile(`(?i)CPU time limit|(cannot|could not|failed to) allocate|out of memory`)

// qemuError explains a failure of qemu-img.
func (im *Image) qemuError(said string, err error) error {
	if overLimit.MatchString(said + err.Error()) {
		return fmt.Errorf("qemu-img needs too much memory or CPU time for %s (%w, %q): %s", im.subject(), err, said, trustedOnly)
	}
	return fmt.Errorf("qemu-img cannot convert %s (%w): %q", im.subject(), err, said)
}

// firstBytes keeps the start of what is written to it. qemu-img check prints a line for each damaged cluster.
type firstBytes []byte

func (b *firstBytes) Write(p []byte) (int, error) {
	const keep = 1 << 10
	*b = append(*b, p[:min(len(p), keep-len(*b))]...)
	return len(p), nil
}

// percentWriter turns the output of qemu-img convert -p into lines of progress.
type percentWriter struct{ im *Image }

var percent = regexp.MustCompile(`\((\d+)\.\d+/100%\)`)

func (w percentWriter) Write(p []byte) (int, error) {
	if all := percent.FindAllSubmatch(p, -1); all != nil {
		w.im.progress("converting %s: %s %%", w.im.Name, all[len(all)-1][1])
	}
	return len(p), nil
}
