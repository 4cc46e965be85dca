package life

import (
	"errors"
	"io"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/testsupport/transcript"
)

// lateMax is how long after its failure a command may still take effect.
const lateMax = 2 * time.Minute

// command is an ashlar command that is about to run.
type command struct {
	// args are the words after the command's name.
	args []string
	// changes are what the command does to the content of volumes.
	changes []*change
	// proposals take the error for the settings that the command changes.
	proposals []func(error)
	// ended, if set, is called with the result.
	ended func(transcript.Result)
}

// flag returns the value of a flag, or "".
func (c *command) flag(name string) string {
	n := slices.Index(c.args, name)
	if n < 0 {
		return ""
	}
	return c.args[n+1]
}

// effects tell the model what a command may do. They run before it, since even a command that fails may take effect.
var effects = map[string]func(*life, *command){
	"volume create":                 (*life).planVolume,
	"volume clone":                  (*life).planClone,
	"volume rename":                 (*life).renameVolume,
	"volume rollback":               (*life).rollBack,
	"volume flatten":                func(l *life, c *command) { l.named(c.args[0]).reshaped = time.Now() },
	"volume unbind":                 (*life).unbindHosts,
	"volume delete":                 (*life).deleteVolume,
	"volume undelete":               (*life).undeleteVolume,
	"volume purge":                  (*life).purgeVolume,
	"volume move":                   func(l *life, c *command) { l.named(c.args[0]).moving = time.Now() },
	"volume snapshot create":        (*life).takeSnapshot,
	"backup create":                 (*life).takeSnapshot,
	"volume accept":                 (*life).accept,
	"volume snapshot delete":        (*life).deleteSnapshot,
	"target create":                 func(l *life, _ *command) { l.group.created = true },
	"target map":                    (*life).mapVolume,
	"target unmap":                  (*life).unmapVolume,
	"target allow":                  func(l *life, c *command) { l.setAllowed(c, true) },
	"target deny":                   func(l *life, c *command) { l.setAllowed(c, false) },
	"backup restore":                (*life).planRestore,
	"backup delete":                 (*life).deleteBackup,
	"cluster salvage":               (*life).salvage,
	"recover --yes --metadata-file": (*life).restoreMetadata,
	"metadata backup":               func(l *life, c *command) { l.saved[c.args[0]] = time.Now() },
	"pool set":                      func(l *life, c *command) { l.setReplicas(number(c.flag("--replicas"))) },
	"disk remove":                   func(l *life, _ *command) { l.setDrained() },
}

var backupWord = regexp.MustCompile(`backup~\d+`)

// do runs a command or a fault, and lets the model follow.
func (l *life) do(line string) transcript.Result {
	line = backupWord.ReplaceAllStringFunc(line, func(word string) string { return l.backupNamed(word, strings.Contains(line, " restore ")) })
	if strings.HasPrefix(line, "add machine") && l.correctClocks("a new machine has the right time") {
		l.pause(steady) // the metaserver signs nothing until the machines have reported their new time
	}
	l.recordIO()
	if strings.HasPrefix(line, "drain ") || strings.HasPrefix(line, "undrain ") {
		l.setDrained()
	}
	var c command
	for name, effect := range effects {
		if args, ok := strings.CutPrefix(line, "ashlar "+name+" "); ok {
			c.args = strings.Fields(args)
			effect(l, &c)
		}
	}
	l.truth.update()
	l.truth.follow(strings.Fields(line))
	l.countOverlap(strings.Fields(line))
	l.hurry(line)
	began := time.Now()
	r := l.run("%s", line)
	l.truth.update()
	if c.ended != nil {
		c.ended(r)
	}
	for _, proposal := range c.proposals {
		proposal(r.Err)
	}
	if strings.Contains(line, "snapshot schedule") || strings.Contains(line, "snapshot delete") {
		l.rescheduled = latest(l.rescheduled, time.Now().Add(when(r.Err != nil, lateMax)))
	}
	if r.Err == nil {
		l.count(kindOf(strings.Fields(line)))
	}
	for _, ch := range c.changes {
		ch.end = time.Now()
		ch.certain = r.Err == nil && ch.accepted.IsZero()
		if r.Err != nil {
			ch.end = ch.end.Add(lateMax)
		}
	}
	if r.Err != nil {
		l.note("failed after %v: %s", time.Since(began).Round(time.Second), r.Stderr)
	}
	return r
}

// kindOf returns the words of a step that name no daemon or volume, such as "disk fail".
func kindOf(words []string) string {
	switch {
	case slices.Contains(words, "--metadata-file"):
		return "metadata restore"
	case words[0] == "ashlar":
		return strings.Join(words[1:min(3, len(words))], " ")
	case words[0] == "disk":
		return "disk " + words[2]
	case words[0] == "impair" && len(words) > 3 && words[3] != "port":
		return "impair pair"
	case words[0] == "impair":
		return "impair machine"
	case words[0] == "clock" && words[1] == "all":
		return "clock of all"
	case words[0] == "clock":
		return "clock of a machine"
	case words[0] == "add":
		return "add " + words[1]
	case words[0] == "on":
		return words[2] + " at the standby"
	case words[0] == "kill" && len(words) > 2:
		return "kill all"
	case slices.Contains(words, "etcd"):
		return words[0] + " etcd"
	}
	return words[0]
}

// backupNamed returns the id of the backup that a word such as backup~2 stands for, optionally as VOLUME@ID.
func (l *life) backupNamed(word string, withVolume bool) string {
	all := l.seen.backups
	if len(all) == 0 {
		return "none"
	}
	b := all[len(all)-1-number(strings.TrimPrefix(word, "backup~"))%len(all)]
	if withVolume {
		return b.GetVolume() + "@" + b.GetRef().GetId()
	}
	return b.GetRef().GetId()
}

func number(text string) int {
	n, _ := strconv.Atoi(text)
	return n
}

// named returns the volume that last had a name. If there is none, the result belongs to no model.
func (l *life) named(name string) *volume {
	if listed := l.seen.volume(name); listed != nil {
		return l.volumes[listed.GetId()]
	}
	for _, v := range l.volumes {
		if v.name() == name {
			return v
		}
	}
	return newVolume(name)
}

// planVolume also writes the file of an import, whose name ends in its size.
func (l *life) planVolume(c *command) {
	l.planned[c.args[0]] = imageOf(zeros, 0)
	file := c.flag("--from")
	if file == "" {
		return
	}
	size, err := format.ParseSize(file[strings.LastIndex(file, "-")+1:])
	if err != nil {
		l.script.TB().Fatalf("the name %s must end in a size, as in image-64KiB: %v", file, err)
	}
	written := l.journal.newStamp()
	l.planned[c.args[0]] = imageOf(written, blocksIn(uint64(size)))
	if err := os.WriteFile(file, contentOf(written, 0, blocksIn(uint64(size))), 0o600); err != nil {
		l.script.TB().Fatal(err)
	}
}

// snapshotContent returns what a volume gets from the snapshot VOLUME@NAME. A snapshot that no listing has shown may be
// from any time.
func (l *life) snapshotContent(name string) image {
	listed := l.seen.snapshot(name)
	if listed == nil {
		owner, _, _ := strings.Cut(name, "@")
		return append(l.named(owner).during(time.Time{}, never, never), nil).or(zeros)
	}
	v := l.volumes[listed.GetVolumeId()]
	return v.content(v.snapshots[listed.GetCut()]).cut(blocksIn(listed.GetSize()))
}

func (l *life) planClone(c *command) { l.planned[c.args[1]] = l.snapshotContent(c.args[0]) }

func (l *life) rollBack(c *command) {
	v := l.named(c.args[0])
	v.reshaped = time.Now()
	c.ended = func(transcript.Result) {
		v.unusable = time.Now()
		v.snapshotted = time.Now()
	}
	c.changes = append(c.changes, v.replace(l.snapshotContent(c.args[0]+"@"+c.flag("--to"))))
}

// takeSnapshot notes that the blocks of some volumes are shared from now on, even if no listing shows the snapshot.
func (l *life) takeSnapshot(c *command) {
	c.ended = func(transcript.Result) {
		for name := range strings.SplitSeq(c.args[0], ",") {
			l.named(name).snapshotted = time.Now()
		}
	}
}

func (l *life) deleteSnapshot(c *command) {
	if listed := l.seen.snapshot(c.args[0]); listed != nil {
		l.volumes[listed.GetVolumeId()].snapshots[listed.GetCut()].mayVanish = true
	}
}

func (l *life) planRestore(c *command) {
	b := first(l.seen.backups, func(b *metav1.VolumeBackup) bool { return b.GetVolume()+"@"+b.GetRef().GetId() == c.args[0] })
	if b != nil {
		l.planned[c.flag("--to")] = l.contentOfBackup(b)
	}
}

func (l *life) deleteBackup(c *command) {
	for key, b := range l.backups {
		b.deleted = b.deleted || key.id == c.args[0]
	}
}

// salvage lets each block go back to the last time at which each replica had all writes. Blocks may be lost only if all their
// replicas may be gone, or if the survivor may not know their volume or snapshot.
func (l *life) salvage(c *command) {
	if !slices.Contains(c.args, "--apply") {
		return
	}
	if !l.needsSalvage() && !l.restored {
		violated("remedies", "the status leads to a salvage, although only %d of at least %d replicas are lost\n%s", l.losses, l.replicasMin, l.describe())
	}
	c.ended = func(transcript.Result) {
		for _, v := range l.volumes {
			v.unusable = time.Now()
		}
	}
	l.salvaged = true
	l.lastSalvage = time.Now()
	l.salvagedLosses = l.losses
	l.described = time.Time{} // a survivor may have an older description, or none
	if l.recovering {
		l.forgetChanges(time.Time{})
	}
	allLost := l.losses >= l.replicasMin || l.restored || l.mayLackSecondCopy()
	for _, v := range l.volumes {
		earlier := v.during(l.survivorsHave(), time.Now(), never)
		if allLost || v.reshaped.After(l.settled) {
			earlier = earlier.or(unreadable)
		}
		back := v.replace(earlier)
		back.accepted = never
		c.changes = append(c.changes, back)
		for _, s := range v.snapshots {
			s.mayBeLost = s.mayBeLost || allLost || s.to.After(l.settled) || v.moved.After(l.settled)
			s.mayVanish = s.mayVanish || l.restored
		}
	}
	for name, content := range l.planned {
		if content != nil {
			l.planned[name] = content.or(unreadable) // for a volume that no listing has shown yet
		}
	}
}

// accept also releases a volume whose restored metadata admits a host that has been preempted since, or unbound at the
// last moment. If it skips a reconciliation, the volume stays as in the backup.
func (l *life) accept(c *command) {
	l.acceptSalvage()
	if slices.ContainsFunc(c.args, func(name string) bool { return l.seen.volume(name).GetReconciling() }) {
		l.forgetChanges(time.Time{})
	}
	for _, v := range l.volumes {
		for _, h := range v.hosts {
			if l.restored {
				h.endBans(byPreempt)
				h.endForgottenUnbind()
			}
		}
	}
}

func (l *life) acceptSalvage() {
	for _, v := range l.volumes {
		for _, c := range v.history {
			if c.accepted.Equal(never) {
				c.accepted = time.Now()
			}
		}
	}
}

// restoreMetadata changes no content. Volumes that are not in the metadata backup return when their copysets respond.
func (l *life) restoreMetadata(c *command) {
	l.acceptSalvage()                             // as docs/disaster-recovery.md says
	if l.saved[c.args[0]].Before(l.lastSalvage) { // the copysets that the salvage retired are back, without their lost disks
		l.losses = max(l.losses, l.salvagedLosses)
	}
	l.restoreCatalog(l.saved[c.args[0]])
	for _, v := range l.volumes {
		newer := time.UnixMilli(v.listed.GetCreatedUnixMs()).After(l.saved[c.args[0]].Add(-noticeMax))
		v.unrecorded = v.unrecorded || newer || l.restored
		changed := latest(v.accessChanged, v.reshaped, v.resized, v.moving)
		v.outdated = l.restored || changed.After(l.saved[c.args[0]].Add(-lookEvery))
		l.restoreAccess(v)
		for _, s := range v.snapshots {
			s.mayVanish = s.mayVanish || l.salvaged
		}
	}
	l.unlisted = true
	l.restored = true
	l.restoredAt = time.Now()
	c.ended = func(transcript.Result) {
		for _, v := range l.volumes {
			v.reconciling = time.Now()
		}
	}
}

// saveMetadataAfter takes a metadata backup in the background, so that it can show the next command half done.
func (l *life) saveMetadataAfter(delay time.Duration, file string) {
	l.saved[file] = time.Now()
	time.AfterFunc(delay, func() {
		ctx, cancel := l.within(listMax)
		defer cancel()
		var content []byte
		stream, err := l.cluster.Admin.Backup(ctx, &metav1.BackupRequest{})
		for err == nil {
			var reply *metav1.BackupReply
			reply, err = stream.Recv()
			content = append(content, reply.GetData()...)
		}
		if errors.Is(err, io.EOF) {
			os.WriteFile(file, content, 0o600) // without the file, the administrator restores another one
		}
	})
}
