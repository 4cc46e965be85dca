package console

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"html/template"
	"io/fs"
	"path"
	"regexp"
	"strings"
	"time"
	"unicode"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/diskid"
	"github.com/ashlar-storage/ashlar/internal/machine/setup"
)

// templateFuncs are the functions available to templates.
var templateFuncs = template.FuncMap{
	"address":       address,
	"capital":       format.Capital,
	"join":          strings.Join,
	"list":          func(all ...any) []any { return all },
	"size":          sizeText,
	"allocated":     allocated,
	"ago":           ago,
	"time":          timeElement,
	"words":         splitWords,
	"manual":        func(page string) string { return manualDir() + "docs/" + page },
	"joinCommand":   setup.JoinCommand,
	"targetName":    adminapi.TargetName,
	"hostName":      adminapi.HostName,
	"titled":        titled,
	"span":          format.Duration,
	"hex":           hex.EncodeToString,
	"selector":      adminapi.SelectorText,
	"every":         intervalText,
	"kept":          retentionText,
	"percent":       percent,
	"fullness":      fullness,
	"stalled":       stalled,
	"count":         format.Count,
	"iops":          func(f *metav1.Figures) string { return format.Count(adminapi.IOPS(f)) },
	"bytes":         func(f *metav1.Figures) string { return format.Megabytes(adminapi.Throughput(f)) },
	"latency":       func(us uint64) string { return format.Latency(float64(us)) },
	"state":         volumeState,
	"redundancy":    redundancy,
	"moving":        adminapi.Moving,
	"movePercent":   adminapi.MovePercent,
	"moveFailed":    moveFailed,
	"healing":       adminapi.HealingText,
	"fullIn":        adminapi.FullIn,
	"limit":         adminapi.LimitText,
	"health":        func(h *metav1.DriveHealth) driveHealth { return driveHealth{h} },
	"labels":        labelsText,
	"limited":       adminapi.Limited,
	"atLimit":       adminapi.LimitedText,
	"command":       command,
	"upgradeBadge":  upgradeBadge,
	"upgraded":      upgraded,
	"units":         units,
	"backupAddress": backupAddress,
	"lastBackup":    lastBackup,
	"backupTrouble": backupTrouble,
	"okToStop":      adminapi.OkToStopText,
	"gapText":       gapText,
	"inbound":       inbound,
	"fillState":     adminapi.FillState,
	"fillSource":    adminapi.FillSource,
	"fillPercent":   adminapi.FillPercent,
	"fillProgress":  adminapi.FillProgress,
	"diskNames":     diskid.Of,
	"serial":        serial,
	"forConsole":    forConsole,
	"past":          func(unixMs int64) bool { return unixMs < time.Now().UnixMilli() },
	"startAgain":    func() []piece { return (&visit{}).OwnProse(adminapi.StartAgain) },
}

// parsePages returns a template for each file in pages, with the layout and the shared parts.
func parsePages() map[string]*template.Template {
	frame := template.Must(template.New("").Funcs(templateFuncs).ParseFS(files, "pages/layout.html", "pages/parts.html", "pages/*-parts.html"))
	names, _ := fs.Glob(files, "pages/*.html") // the pattern is valid
	out := map[string]*template.Template{}
	for _, name := range names {
		out[strings.TrimSuffix(path.Base(name), ".html")] = template.Must(template.Must(frame.Clone()).ParseFS(files, name))
	}
	return out
}

func text(v any) string { return fmt.Sprint(v) }

// command returns the ashlar command with these arguments.
func command(args []any) string {
	words := make([]string, len(args))
	for i, arg := range args {
		words[i] = text(arg)
	}
	return adminapi.Command(words...)
}

// words are the words of a command.
type words struct {
	Leading []string
	Last    string
}

func splitWords(line string) words {
	all := strings.Split(line, " ")
	return words{all[:len(all)-1], all[len(all)-1]}
}

// titled puts the kind of a thing before its name, unless the name begins with it.
func titled(kind, name string) string {
	if strings.HasPrefix(name, kind) {
		return name
	}
	return strings.TrimSpace(kind + " " + name)
}

// timeElement returns a point in time in UTC, as an element that the script converts to the browser's time zone.
func timeElement(unixMs int64) template.HTML {
	instant := time.UnixMilli(unixMs).UTC().Format(time.RFC3339)
	return template.HTML(`<time datetime="` + instant + `">` + timeText(unixMs) + `</time>`) // neither part can contain markup
}

// ago returns the age of something that recurs, in the units of the other durations.
func ago(unixMs int64) string {
	if unixMs == 0 {
		return "never"
	}
	return format.Duration(max(time.Since(time.UnixMilli(unixMs)), 0).Truncate(time.Second)) + " ago"
}

// allocated returns the size of a volume's data.
func allocated(v *metav1.Volume) string {
	if v.GetAllocatedUnknown() {
		return "unknown"
	}
	return sizeText(v.GetAllocated())
}

// serial returns the serial number that hosts see.
func serial(v *metav1.Volume) string {
	return cmp.Or(strings.Trim(strings.ToValidUTF8(string(v.GetIdentity().GetSerial()), "?"), " \x00"), v.GetSerial())
}

// sizeText is format.Size with a non-breaking space before the unit.
func sizeText(n uint64) string {
	s := format.Size(n)
	if number := strings.TrimRightFunc(s, unicode.IsLetter); number != s {
		return number + "\u00a0" + s[len(number):]
	}
	return s + "\u00a0B"
}

var unitStart = regexp.MustCompile(`(\d)([KMGTPE]iB)\b`)

// units formats the sizes in a text of the command line as sizeText does.
func units(s string) string { return unitStart.ReplaceAllString(s, "$1\u00a0$2") }

// badge is a state in a word or two. Severity is "", "idle", "warning" or "critical".
type badge struct{ Word, Severity string }

func volumeState(v *metav1.Volume) badge {
	switch {
	case v.GetStalled() != "":
		return badge{"I/O stalled", "critical"}
	case v.GetState() == metav1.VolumeState_VOLUME_STATE_DOUBTED:
		return badge{"needs confirmation", "critical"}
	case v.GetState() == metav1.VolumeState_VOLUME_STATE_DELETING:
		return badge{"being deleted", "idle"}
	case v.GetDataEnd() != 0:
		return badge{"needs a resize", "critical"}
	case v.GetReconciling():
		return badge{"reconciling", "warning"}
	case v.GetFill() != nil:
		return fillBadge(v.GetFill())
	case v.GetWork().GetKind() == "standby":
		return badge{"standby", "idle"}
	case v.GetWork().GetKind() == "restore":
		return badge{"being restored", "warning"}
	case v.GetWork() != nil:
		return badge{v.GetWork().GetKind(), "warning"}
	case v.GetSanitize() != nil:
		return badge{"sanitize", "warning"}
	case adminapi.Moving(v.GetMove()):
		return badge{"moving", "idle"}
	case len(v.GetMappedTo()) == 0:
		return badge{"not mapped", "idle"}
	}
	return badge{"mapped", ""}
}

// redundancy returns the badge of a volume with too few replicas. Its Word is empty for other volumes, and while I/O is stalled.
func redundancy(v *metav1.Volume) badge {
	switch {
	case v.GetStalled() != "":
	case v.GetOneCopySinceUnixMs() != 0:
		return badge{"one copy", "warning"}
	case v.GetDegraded():
		return badge{"too few replicas", "warning"}
	}
	return badge{}
}
