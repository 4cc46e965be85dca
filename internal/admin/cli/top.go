package cli

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"strings"
	"text/tabwriter"
	"time"
	"unicode"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

const (
	// topRefresh is the refresh interval, which matches how often gateways report. topTimeout bounds the calls for one
	// refresh.
	topRefresh, topTimeout = 2 * time.Second, 4 * time.Second
	// topAlarmsMax limits the alarms on a screen.
	topAlarmsMax = 3
)

// ANSI escape sequences: enter the alternate screen and hide the cursor, undo that, move to the top left corner, erase
// the rest of the line, and erase the rest of the screen.
const ansiEnter, ansiLeave, ansiHome, ansiEraseLine, ansiEraseRest = "\x1b[?1049h\x1b[?25l", "\x1b[?25h\x1b[?1049l", "\x1b[H", "\x1b[K", "\x1b[J"

// topOrders are the values of --sort.
var topOrders = map[string]func(statsOut) float64{
	"iops":    func(f statsOut) float64 { return f.ReadsPerSecond + f.WritesPerSecond },
	"bytes":   func(f statsOut) float64 { return f.ReadBytesPerSecond + f.WrittenBytesPerSecond },
	"p99":     func(f statsOut) float64 { return float64(f.P99Us) },
	"waiting": func(f statsOut) float64 { return float64(f.Waiting) },
}

// topScreen is the cluster at one moment.
type topScreen struct {
	Healthy  bool           `json:"healthy"`
	Problems []string       `json:"problems"`
	Volumes  []statsOut     `json:"volumes"`
	Hosts    []hostStatsOut `json:"hosts"`
	Gateways []statsOut     `json:"gateways"`
	Disks    []statsOut     `json:"disks"`
	summary  string
}

// hostStatsOut holds the statistics of an initiator, in JSON.
type hostStatsOut struct {
	Initiator             string  `json:"initiator"`
	Host                  string  `json:"host"`
	Sessions              uint32  `json:"sessions"`
	CommandsPerSecond     float64 `json:"commands_per_second"`
	ReadBytesPerSecond    float64 `json:"read_bytes_per_second"`
	WrittenBytesPerSecond float64 `json:"written_bytes_per_second"`
	Waiting               uint64  `json:"waiting"`
}

var newHostStatsOut = converter[*metav1.HostFigures, hostStatsOut]()

// sortKey returns the statistics in the form that topOrders take.
func (h hostStatsOut) sortKey() statsOut {
	return statsOut{ReadsPerSecond: h.CommandsPerSecond, ReadBytesPerSecond: h.ReadBytesPerSecond + h.WrittenBytesPerSecond, Waiting: h.Waiting}
}

// writeHostStats writes a table of up to most hosts. Columns that writeStats has too are in the same place.
func writeHostStats(w io.Writer, all []hostStatsOut, most int) {
	writeRow(w, "HOST", "SESSIONS", "CMD/s", "R MB/s", "W MB/s", "", "", "WAITING", "")
	for _, h := range all[:min(len(all), most)] {
		writeRow(w, cmp.Or(h.Host, h.Initiator), h.Sessions, format.Count(h.CommandsPerSecond), format.Megabytes(h.ReadBytesPerSecond),
			format.Megabytes(h.WrittenBytesPerSecond), "", "", h.Waiting, "")
	}
	writeStatsRest(w, len(all)-most)
}

// topCommand returns the command "top".
func topCommand() *cobra.Command {
	var once bool
	var sort string
	c := newCommand("top", "Show live I/O statistics of volumes, hosts, gateways and disks", cobra.NoArgs, func(ctx context.Context, inv *invocation, _ []string) error {
		order := topOrders[sort]
		if order == nil {
			return fmt.Errorf("--sort %q: choose iops, bytes, p99 or waiting", sort)
		}
		first, err := fetchScreen(ctx, inv, order, inv.Timeout)
		if err != nil {
			return err
		}
		if _, terminal := terminalSize(inv.Out); once || inv.JSON || !terminal {
			return inv.Print(first, func(w io.Writer) { first.write(w, math.MaxInt) })
		}
		inv.Err.Stop() // the screen reports an unresponsive metaserver
		return watchScreen(ctx, inv, first, order)
	})
	markLongRunning(c)
	setDefaultTimeout(c, callTimeout)
	c.Long = c.Short + `.

On a terminal, the view refreshes every 2 seconds until you press Ctrl-C.
Otherwise it is printed once.

A host's row adds up all sessions of one initiator. CMD/s counts its SCSI
commands of any kind. Hosts have no latency, so --sort p99 lists them by name.`
	c.Example = "  ashlar top\n  ashlar top --sort p99 --once"
	c.Flags().BoolVar(&once, "once", false, "print the view once and exit")
	c.Flags().StringVar(&sort, "sort", "iops", "sort `ORDER`: iops, bytes, p99 or waiting")
	return c
}

func fetchScreen(ctx context.Context, inv *invocation, order func(statsOut) float64, limit time.Duration) (*topScreen, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	st, err := inv.Admin.ClusterStatus(ctx, &metav1.ClusterStatusRequest{})
	if err != nil {
		return nil, err
	}
	r, err := inv.Admin.ShowFigures(ctx, &metav1.ShowFiguresRequest{})
	if err != nil {
		return nil, err
	}
	o := &topScreen{
		Healthy: st.GetHealthy(), Problems: orEmpty(st.GetProblems()),
		Volumes: newStatsOut(r.GetVolumes(), nil), Gateways: newStatsOut(r.GetGateways(), nil), Disks: newStatsOut(r.GetDisks(), nil),
	}
	for _, list := range [][]statsOut{o.Volumes, o.Gateways, o.Disks} {
		slices.SortStableFunc(list, func(a, b statsOut) int { return cmp.Compare(order(b), order(a)) })
	}
	o.Hosts = collect(r.GetHosts(), newHostStatsOut)
	slices.SortStableFunc(o.Hosts, func(a, b hostStatsOut) int { return cmp.Compare(order(b.sortKey()), order(a.sortKey())) })
	state := "healthy"
	if !o.Healthy {
		state = fmt.Sprintf("problems: %d", len(o.Problems))
	}
	o.summary = fmt.Sprintf("%s  %s | %s IOPS, %s MB/s, p99 %s | %s", time.Now().Format(time.TimeOnly), state, format.Count(adminapi.IOPS(r.GetTotal())),
		format.Megabytes(adminapi.Throughput(r.GetTotal())), format.Latency(float64(r.GetTotal().GetP99Us())),
		adminapi.UsageText(st.GetUsed(), st.GetCapacity(), st.GetUsageUnknown()))
	return o, nil
}

// write renders the view in roughly the given number of lines. Hosts, gateways and disks get at most a fifth each, although
// disks can also use lines that the volumes leave free.
func (o *topScreen) write(w io.Writer, lines int) {
	shown := o.Problems[:min(len(o.Problems), topAlarmsMax)]
	for _, line := range append([]string{o.summary}, shown...) {
		writeRow(w, strings.ReplaceAll(line, "\t", " "))
	}
	const frames = 4 * 3 // each table has a blank line, a header and an "and N more" line
	room := max(lines-1-len(shown)-frames, 4)
	share := max(room/5, 1)
	hosts, gateways, disks := min(len(o.Hosts), share), min(len(o.Gateways), share), min(len(o.Disks), share)
	writeStatsGap(w)
	writeStats(w, "VOLUME", o.Volumes, room-hosts-gateways-disks)
	writeStatsGap(w)
	writeHostStats(w, o.Hosts, hosts)
	writeStatsGap(w)
	writeStats(w, "GATEWAY", o.Gateways, gateways)
	writeStatsGap(w)
	writeStats(w, "DISK", o.Disks, max(disks, room-hosts-gateways-len(o.Volumes)))
}

// watchScreen redraws the view until ctx is done.
func watchScreen(ctx context.Context, inv *invocation, o *topScreen, order func(statsOut) float64) error {
	_, _ = io.WriteString(inv.Out, ansiEnter)
	defer io.WriteString(inv.Out, ansiLeave) //nolint:errcheck // the terminal is gone then
	tick := time.NewTicker(topRefresh)
	defer tick.Stop()
	for {
		if _, err := io.WriteString(inv.Out, o.frame(inv.Out)); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		next, err := fetchScreen(ctx, inv, order, topTimeout)
		switch code := status.Code(err); {
		case ctx.Err() != nil:
			return nil
		case err == nil:
			o = next
		case code == codes.DeadlineExceeded || code == codes.Unavailable:
			o = &topScreen{summary: time.Now().Format(time.TimeOnly) + "  " + status.Convert(err).Message()}
		default:
			return err
		}
	}
}

// frame returns the view, clipped to the terminal's size. Control characters are removed, so that text from daemons
// cannot control the terminal.
func (o *topScreen) frame(terminal io.Writer) string {
	win, _ := terminalSize(terminal)
	var text bytes.Buffer
	w := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	o.write(w, int(win.Row))
	_ = w.Flush() // writes to memory
	lines := strings.Split(strings.TrimRight(text.String(), "\n"), "\n")
	lines = lines[:min(len(lines), int(win.Row))]
	for i, l := range lines {
		printable := slices.DeleteFunc([]rune(l), unicode.IsControl)
		lines[i] = string(printable[:min(len(printable), int(win.Col)-1)]) + ansiEraseLine
	}
	return ansiHome + strings.Join(lines, "\r\n") + ansiEraseRest
}

// terminalSize returns the size of a terminal, and whether w is one.
func terminalSize(w io.Writer) (unix.Winsize, bool) {
	if f, ok := w.(*os.File); ok {
		if size, err := unix.IoctlGetWinsize(int(f.Fd()), unix.TIOCGWINSZ); err == nil {
			return unix.Winsize{Row: cmp.Or(size.Row, 24), Col: cmp.Or(size.Col, 100)}, true
		}
	}
	return unix.Winsize{Row: 24, Col: 100}, false
}
